use kafka_protocol::messages::fetch_request::ForgottenTopic;
use kafka_protocol::messages::fetch_response::FetchableTopicResponse;
use proptest::prelude::*;

use super::*;

/// A version with topic names.
const NAMES: i16 = 12;

/// The session store of one broker at some time, with one client.
struct Stage {
    sessions: FetchSessions,
    now: Instant,
}

impl Stage {
    fn new() -> Self {
        Self {
            sessions: FetchSessions::new(6),
            now: Instant::now(),
        }
    }

    fn begin(&mut self, request: &mut FetchRequest) -> Result<Option<SessionEpoch>, i16> {
        let begun = self.sessions.begin(NAMES, request, self.now);
        begun.map_err(|error| error.code())
    }

    /// Starts a session with that many partitions; returns its id, 0 for none.
    fn start(&mut self, partitions: i32) -> i32 {
        let mut request = asks(0, 0, &partitions_up_to(partitions));
        self.begin(&mut request)
            .unwrap()
            .map_or(0, |session| session.id)
    }

    fn touch(&mut self, id: i32) {
        let epoch = self.sessions.sessions[&id].epoch;
        self.begin(&mut asks(id, epoch, &[])).unwrap().unwrap();
    }

    /// The partitions in the response to the next request, which has no changes.
    fn answer(&mut self, id: i32, data: Vec<PartitionData>) -> Vec<i32> {
        let epoch = self.sessions.sessions[&id].epoch;
        let session = self.begin(&mut asks(id, epoch, &[])).unwrap().unwrap();
        let mut response = response(data);
        self.sessions.finish(session, &mut response).unwrap();
        assert_eq!(response.session_id, id);
        response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions)
            .map(|data| data.partition_index)
            .collect()
    }
}

fn partitions_up_to(count: i32) -> Vec<(i32, i64)> {
    (0..count).map(|index| (index, 0)).collect()
}

/// A request for partitions of topic `a`, each with its fetch offset.
fn asks(id: i32, epoch: i32, partitions: &[(i32, i64)]) -> FetchRequest {
    let partitions = partitions.iter().map(|(index, offset)| {
        FetchPartition::default()
            .with_partition(*index)
            .with_fetch_offset(*offset)
    });
    let topic = FetchTopic::default()
        .with_topic(TopicName(text("a")))
        .with_partitions(partitions.collect());
    FetchRequest::default()
        .with_session_id(id)
        .with_session_epoch(epoch)
        .with_topics(vec![topic])
}

fn forgets(request: FetchRequest, partitions: &[i32]) -> FetchRequest {
    let topic = ForgottenTopic::default()
        .with_topic(TopicName(text("a")))
        .with_partitions(partitions.to_vec());
    request.with_forgotten_topics_data(vec![topic])
}

fn named(request: &FetchRequest) -> Vec<(i32, i64)> {
    request
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|asked| (asked.partition, asked.fetch_offset))
        .collect()
}

fn response(partitions: Vec<PartitionData>) -> FetchResponse {
    let topic = FetchableTopicResponse::default()
        .with_topic(TopicName(text("a")))
        .with_partitions(partitions);
    FetchResponse::default().with_responses(vec![topic])
}

fn data(partition: i32, high_watermark: i64) -> PartitionData {
    PartitionData::default()
        .with_partition_index(partition)
        .with_high_watermark(high_watermark)
        .with_last_stable_offset(high_watermark)
        .with_log_start_offset(0)
}

fn with_records(partition: i32) -> PartitionData {
    data(partition, 5).with_records(Some(Bytes::from_static(b"records")))
}

#[test]
fn an_incremental_fetch_merges_its_partitions_and_offsets_into_the_fetch_session() {
    let mut stage = Stage::new();
    let mut request = asks(0, 0, &[(0, 5), (1, 6)]);
    let begun = stage.begin(&mut request).unwrap();
    assert_eq!(begun, Some(SessionEpoch { id: 7, epoch: 1 }));
    assert_eq!(named(&request), [(0, 5), (1, 6)]);
    let mut request = asks(7, 1, &[(1, 9), (2, 0)]);
    let begun = stage.begin(&mut request).unwrap();
    assert_eq!(begun, Some(SessionEpoch { id: 7, epoch: 2 }));
    assert_eq!(named(&request), [(0, 5), (1, 9), (2, 0)]);
}

#[test]
fn a_fetch_with_an_unknown_session_id_or_a_wrong_session_epoch_is_rejected() {
    let mut stage = Stage::new();
    let id = stage.start(1);
    assert_eq!(stage.begin(&mut asks(99, 1, &[])), Err(70));
    assert_eq!(stage.begin(&mut asks(0, 1, &[])), Err(70));
    for epoch in [2, -2, i32::MIN, i32::MAX] {
        assert_eq!(stage.begin(&mut asks(id, epoch, &[])), Err(71));
    }
    stage.touch(id);
    assert_eq!(stage.begin(&mut asks(id, 1, &[])), Err(71));
}

#[test]
fn a_full_fetch_request_closes_its_previous_session() {
    let mut stage = Stage::new();
    let id = stage.start(1);
    let mut last = asks(id, NO_SESSION, &[(3, 4)]);
    assert_eq!(stage.begin(&mut last), Ok(None));
    assert_eq!(named(&last), [(3, 4)]);
    assert_eq!(stage.begin(&mut asks(id, 1, &[])), Err(70));
    let id = stage.start(1);
    let next = stage.begin(&mut asks(id, 0, &[(0, 0)])).unwrap().unwrap();
    assert_ne!(next.id, id);
    assert_eq!(stage.begin(&mut asks(id, 1, &[])), Err(70));
}

#[test]
fn a_fetch_session_cannot_mix_topic_names_and_topic_ids() {
    let mut stage = Stage::new();
    let id = stage.start(1);
    let mut request = asks(id, 1, &[]);
    let begun = stage.sessions.begin(IDS, &mut request, stage.now);
    assert_eq!(begun, Err(ResponseError::FetchSessionTopicIdError));
    stage.touch(id);
}

#[test]
fn an_incremental_fetch_adds_and_removes_session_topics_by_topic_id() {
    let mut stage = Stage::new();
    let old = Uuid::from_u128(1);
    let new = Uuid::from_u128(2);
    let topic = |id| {
        let partitions = vec![FetchPartition::default()];
        let topic = FetchTopic::default().with_topic_id(id);
        topic.with_partitions(partitions)
    };
    let mut request = asks(0, 0, &[]).with_topics(vec![topic(old)]);
    let begun = stage.sessions.begin(IDS, &mut request, stage.now);
    let id = begun.unwrap().unwrap().id;
    let forgotten = ForgottenTopic::default()
        .with_topic_id(old)
        .with_partitions(vec![0]);
    let mut request = asks(id, 1, &[])
        .with_topics(vec![topic(new)])
        .with_forgotten_topics_data(vec![forgotten]);
    let begun = stage.sessions.begin(IDS, &mut request, stage.now);
    assert!(begun.unwrap().is_some());
    assert_eq!(request.topics, [topic(new)]);
}

#[test]
fn a_fetch_session_closes_when_its_last_partition_is_removed() {
    let mut stage = Stage::new();
    let id = stage.start(2);
    let mut request = forgets(asks(id, 1, &[]), &[1, 5]);
    assert!(stage.begin(&mut request).unwrap().is_some());
    assert_eq!(named(&request), [(0, 0)]);
    let mut request = forgets(asks(id, 2, &[]), &[0]);
    assert_eq!(stage.begin(&mut request), Ok(None));
    assert_eq!(stage.begin(&mut asks(id, 3, &[])), Err(70));
    assert_eq!(stage.start(0), 0);
}

#[test]
fn an_incremental_fetch_response_contains_only_changed_partitions() {
    let mut stage = Stage::new();
    let id = stage.start(2);
    assert_eq!(stage.answer(id, vec![data(0, 5), data(1, 0)]), [0, 1]);
    assert_eq!(stage.answer(id, vec![data(0, 5), data(1, 0)]), [0; 0]);
    let news = [
        data(0, 6),
        data(0, 6).with_last_stable_offset(5),
        data(0, 6).with_log_start_offset(2),
        data(0, 6),
        data(0, 6).with_diverging_epoch(EpochEndOffset::default().with_epoch(1)),
    ];
    for changed in news {
        assert_eq!(stage.answer(id, vec![changed, data(1, 0)]), [0]);
    }
    assert_eq!(stage.answer(id, vec![data(0, 6), with_records(1)]), [1]);
    assert_eq!(stage.answer(id, vec![data(0, 6), with_records(1)]), [1]);
}

#[test]
fn a_fetch_session_repeats_a_partition_error_in_every_response() {
    let mut stage = Stage::new();
    let id = stage.start(1);
    let lost = PartitionData::default()
        .with_error_code(6)
        .with_high_watermark(-1);
    for (data, sent) in [
        (data(0, 5), 1),
        (lost.clone(), 1),
        (lost, 1),
        (data(0, 5), 1),
        (data(0, 5), 0),
    ] {
        assert_eq!(stage.answer(id, vec![data]).len(), sent);
    }
}

#[test]
fn a_fetch_session_still_returns_changed_partitions_after_an_empty_response() {
    let mut stage = Stage::new();
    let id = stage.start(1);
    assert_eq!(stage.answer(id, Vec::new()), [0; 0]);
    assert_eq!(stage.answer(id, vec![data(0, 5)]), [0]);
}

#[test]
fn a_pending_fetch_fails_if_a_newer_fetch_advances_the_session_epoch() {
    let mut stage = Stage::new();
    let mut request = asks(0, 0, &[(0, 0)]);
    let slow = stage.begin(&mut request).unwrap().unwrap();
    stage.touch(slow.id);
    let mut response = response(vec![data(0, 5)]);
    let finished = stage.sessions.finish(slow, &mut response);
    assert_eq!(finished, Err(ResponseError::InvalidFetchSessionEpoch));
}

#[test]
fn a_fetch_session_reads_a_partition_last_if_the_previous_fetch_returned_its_records() {
    let mut stage = Stage::new();
    let id = stage.start(4);
    let all = vec![with_records(0), data(1, 0), with_records(2), data(3, 0)];
    stage.answer(id, all);
    let mut request = asks(id, 2, &[]);
    stage.begin(&mut request).unwrap();
    assert_eq!(named(&request), [(1, 0), (3, 0), (0, 0), (2, 0)]);
}

#[test]
fn the_fetch_session_epoch_wraps_from_its_maximum_to_1() {
    let mut stage = Stage::new();
    let id = stage.start(1);
    stage.sessions.sessions.get_mut(&id).unwrap().epoch = i32::MAX;
    stage.touch(id);
    assert_eq!(stage.sessions.sessions[&id].epoch, 1);
}

/// 1000 sessions with two partitions each, all unused since their start.
fn full_stage() -> (Stage, Vec<i32>) {
    let mut stage = Stage::new();
    let ids: Vec<i32> = (0..MAX_SESSIONS).map(|_| stage.start(2)).collect();
    assert_eq!(stage.sessions.sessions.len(), MAX_SESSIONS);
    (stage, ids)
}

#[test]
fn a_full_cache_does_not_evict_a_session_in_its_first_two_minutes() {
    let (mut stage, _) = full_stage();
    assert_eq!(stage.start(100), 0);
    stage.now += EVICTION_AGE;
    assert_eq!(stage.start(100), 0);
}

#[test]
fn a_full_session_cache_evicts_the_least_recently_used_fetch_session() {
    let (mut stage, ids) = full_stage();
    stage.now += Duration::from_secs(1);
    for id in ids.iter().filter(|id| **id != ids[7]) {
        stage.touch(*id);
    }
    stage.now += EVICTION_AGE;
    assert_ne!(stage.start(1), 0);
    assert!(!stage.sessions.sessions.contains_key(&ids[7]));
    assert_eq!(stage.start(1), 0);
}

#[test]
fn a_full_cache_evicts_a_small_old_session_to_admit_a_larger_session() {
    let (mut stage, ids) = full_stage();
    stage.now += EVICTION_AGE + Duration::from_secs(1);
    for id in &ids {
        stage.touch(*id);
    }
    let mut request = forgets(asks(ids[7], 2, &[]), &[0]);
    stage.begin(&mut request).unwrap();
    assert_eq!(stage.start(1), 0);
    assert_ne!(stage.start(2), 0);
    assert!(!stage.sessions.sessions.contains_key(&ids[7]));
    assert_eq!(stage.start(2), 0);
}

#[test]
fn no_fetch_session_is_created_or_enlarged_beyond_the_memory_limit_for_all_sessions() {
    let mut stage = Stage::new();
    let mut ids = Vec::new();
    while ids.last() != Some(&0) {
        ids.push(stage.start(10_000));
    }
    assert!((10..30).contains(&ids.len()), "{}", ids.len());
    assert!(stage.sessions.bytes() <= MAX_BYTES);
    let more: Vec<(i32, i64)> = (10_000..50_000).map(|index| (index, 0)).collect();
    let mut request = asks(ids[0], 1, &more);
    assert_eq!(stage.begin(&mut request), Ok(None));
    assert_eq!(named(&request).len(), 50_000);
}

/// The partitions that a client wants, each with its fetch offset.
type Wanted = BTreeMap<i32, i64>;

/// The request that changes the partitions of a session from `old` to `new`.
fn change(session: SessionEpoch, old: &Wanted, new: &Wanted) -> FetchRequest {
    let changed: Vec<(i32, i64)> = new
        .iter()
        .filter(|(index, offset)| old.get(index) != Some(offset))
        .map(|(index, offset)| (*index, *offset))
        .collect();
    let gone: Vec<i32> = old
        .keys()
        .filter(|index| !new.contains_key(index))
        .copied()
        .collect();
    forgets(asks(session.id, session.epoch, &changed), &gone)
}

proptest! {
    /// The client's view grows from changes only, and equals what full responses would say.
    #[test]
    fn incremental_fetches_give_a_client_the_same_high_watermarks_as_full_fetches(
        steps in prop::collection::vec(prop::collection::btree_map(0..6, 0..3_i64, 0..6), 1..20),
        watermarks in prop::collection::vec(prop::array::uniform6(0..3_i64), 20),
    ) {
        let mut stage = Stage::new();
        let mut session = SessionEpoch { id: 0, epoch: NEW_SESSION };
        let mut old = Wanted::new();
        let mut view = Wanted::new();
        for (new, watermarks) in steps.into_iter().zip(watermarks) {
            let mut request = change(session, &old, &new);
            let begun = stage.begin(&mut request).unwrap();
            prop_assert_eq!(named(&request).into_iter().collect::<Wanted>(), new.clone());
            let full: Wanted = new.keys().map(|index| (*index, watermarks[*index as usize])).collect();
            let mut response = response(full.iter().map(|(index, offset)| data(*index, *offset)).collect());
            old = new;
            let Some(next) = begun else {
                prop_assert!(old.is_empty());
                session = SessionEpoch { id: 0, epoch: NEW_SESSION };
                view.clear();
                continue;
            };
            session = next;
            stage.sessions.finish(session, &mut response).unwrap();
            view.retain(|index, _| old.contains_key(index));
            let changes = response.responses.iter().flat_map(|topic| &topic.partitions);
            view.extend(changes.map(|data| (data.partition_index, data.high_watermark)));
            prop_assert_eq!(&view, &full);
        }
    }
}
