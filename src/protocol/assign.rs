//! Kafka's range assignor, and the messages of the consumer protocol.
//!
//! Members exchange these messages through the coordinator, which does not check them. A message
//! may therefore contain fewer items than it declares: the decoder then returns an error.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};

pub const PROTOCOL: &str = "consumer";
/// Every common client supports this assignment strategy.
pub const STRATEGY: &str = "range";
/// [`assign_ranges`] followed by [`withhold`]. No other client has this strategy.
pub const COOPERATIVE_STRATEGY: &str = "cooperative-range";
/// The version of the subscriptions and assignments that this client writes. All clients can read
/// this first version.
const VERSION: i16 = 0;

/// Subscribed topics by member.
pub type Subscriptions = BTreeMap<String, Vec<String>>;
/// Partitions of one member, by topic.
pub type MemberAssignment = BTreeMap<String, Vec<u32>>;

/// A message that ends too early.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0} is truncated")]
pub struct MalformedMessage(&'static str);

/// Encodes the JoinGroup subscription of a member that reads one topic.
pub fn encode_subscription(topic: &str) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(VERSION);
    bytes.put_i32(1);
    put_text(&mut bytes, topic);
    bytes.put_i32(-1);
    bytes.freeze()
}

/// Encodes a consumer's subscription to `topic` for cooperative rebalancing (KIP-429). Uses version 1 of the format,
/// which lists the partitions that the consumer owns.
pub fn cooperative_subscription(topic: &str, owned_partitions: &[u32]) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(VERSION + 1);
    bytes.put_slice(&encode_subscription(topic)[size_of_val(&VERSION)..]);
    put_partitions(
        &mut bytes,
        &[(topic.to_owned(), owned_partitions.to_vec())].into(),
    );
    bytes.freeze()
}

/// Returns the partitions that a consumer group member owns, according to its encoded `subscription`.
/// Members send this list for cooperative rebalancing (KIP-429). Fails if the message is truncated or has an invalid
/// length.
pub fn owned_partitions(mut subscription: Bytes) -> Result<MemberAssignment, MalformedMessage> {
    if subscription.starts_with(&VERSION.to_be_bytes()) {
        return Ok(MemberAssignment::new());
    }
    take_topics(&mut subscription)?;
    take_partitions(&mut subscription, MalformedMessage("a subscription"))
}

/// Returns the topics that a consumer group member subscribes to. `bytes` is an encoded ConsumerProtocolSubscription of
/// any version. Fails if it is truncated or has an invalid length.
pub fn subscribed_topics(mut bytes: Bytes) -> Result<Vec<String>, MalformedMessage> {
    take_topics(&mut bytes)
}

fn take_topics(bytes: &mut Bytes) -> Result<Vec<String>, MalformedMessage> {
    let torn = MalformedMessage("a subscription");
    bytes.try_get_i16().map_err(|_| torn)?;
    let count = bytes.try_get_i32().map_err(|_| torn)?;
    let topics = (0..count)
        .map(|_| text(bytes, torn))
        .collect::<Result<_, _>>()?;
    skip_user_data(bytes, torn).map(|()| topics)
}

/// Encodes a member's partitions as the assignment that the group leader sends in SyncGroup.
pub fn encode_assignment(member_assignment: &MemberAssignment) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(VERSION);
    put_partitions(&mut bytes, member_assignment);
    bytes.put_i32(-1);
    bytes.freeze()
}

fn put_partitions(bytes: &mut BytesMut, share: &MemberAssignment) {
    bytes.put_i32(share.len() as i32);
    for (topic, partitions) in share {
        put_text(bytes, topic);
        bytes.put_i32(partitions.len() as i32);
        for partition in partitions {
            bytes.put_u32(*partition);
        }
    }
}

/// Decodes a SyncGroup assignment and returns its partitions of `topic`, possibly none. Fails if the message is
/// truncated or has an invalid length.
pub fn assigned_partitions(bytes: Bytes, topic: &str) -> Result<Vec<u32>, MalformedMessage> {
    Ok(decode_assignment(bytes)?.remove(topic).unwrap_or_default())
}

/// Decodes a SyncGroup assignment. Fails if the message is truncated or has an invalid length.
pub fn decode_assignment(mut bytes: Bytes) -> Result<MemberAssignment, MalformedMessage> {
    let torn = MalformedMessage("an assignment");
    if bytes.is_empty() {
        return Ok(MemberAssignment::new());
    }
    bytes.try_get_i16().map_err(|_| torn)?;
    let partitions = take_partitions(&mut bytes, torn)?;
    skip_user_data(&mut bytes, torn).map(|()| partitions)
}

/// Decodes a SyncGroup assignment. `None` if it is malformed, or if its assignor has added data of its own.
pub fn decode_plain_assignment(mut bytes: Bytes) -> Option<MemberAssignment> {
    if bytes.is_empty() {
        return Some(MemberAssignment::new());
    }
    bytes.try_get_i16().ok()?;
    let partitions = take_partitions(&mut bytes, MalformedMessage("an assignment")).ok()?;
    (bytes.try_get_i32().ok()? <= 0).then_some(partitions)
}

fn take_partitions(
    bytes: &mut Bytes,
    torn: MalformedMessage,
) -> Result<MemberAssignment, MalformedMessage> {
    let mut topics = MemberAssignment::new();
    for _ in 0..bytes.try_get_i32().map_err(|_| torn)? {
        let partitions = topics.entry(text(bytes, torn)?).or_default();
        for _ in 0..bytes.try_get_i32().map_err(|_| torn)? {
            partitions.push(bytes.try_get_u32().map_err(|_| torn)?);
        }
    }
    Ok(topics)
}

/// This client does not use the field, but Java and librdkafka reject a message without it.
fn skip_user_data(bytes: &mut Bytes, torn: MalformedMessage) -> Result<(), MalformedMessage> {
    let length = bytes.try_get_i32().map_err(|_| torn)?;
    let length = usize::try_from(length).unwrap_or(0);
    if bytes.remaining() < length {
        return Err(torn);
    }
    bytes.advance(length);
    Ok(())
}

/// Assigns partitions to consumer group members like Kafka's `RangeAssignor`, and returns the assignments by member id.
/// `partition_counts` has each topic's partition count. If a topic does not divide evenly among its subscribers, those
/// with the lowest member ids get one extra partition.
pub fn assign_ranges(
    members: &Subscriptions,
    partition_counts: &BTreeMap<String, u32>,
) -> BTreeMap<String, MemberAssignment> {
    let mut shares: BTreeMap<String, MemberAssignment> = members
        .keys()
        .map(|member| (member.clone(), MemberAssignment::new()))
        .collect();
    for (topic, count) in partition_counts {
        let readers: Vec<&String> = members
            .iter()
            .filter(|(_, topics)| topics.contains(topic))
            .map(|(member, _)| member)
            .collect();
        let mut next = 0;
        for (at, member) in readers.iter().enumerate() {
            let each = *count / readers.len() as u32;
            let over = *count % readers.len() as u32;
            let end = next + each + u32::from((at as u32) < over);
            if let Some(share) = shares.get_mut(*member).filter(|_| next < end) {
                share.insert(topic.clone(), (next..end).collect());
            }
            next = end;
        }
    }
    shares
}

/// Removes `owned_partitions`, the partitions of `topic` that `owner` still holds, from the new assignments of all
/// other consumer group members. `assignments` is keyed by member id.
///
/// A cooperative rebalance (KIP-429) may reassign a partition only after its owner has revoked it.
pub fn withhold(
    assignments: &mut BTreeMap<String, MemberAssignment>,
    owner: &str,
    topic: &str,
    owned_partitions: &[u32],
) {
    let others = assignments
        .iter_mut()
        .filter(|(member, _)| *member != owner);
    for partitions in others.filter_map(|(_, share)| share.get_mut(topic)) {
        partitions.retain(|partition| !owned_partitions.contains(partition));
    }
}

fn put_text(bytes: &mut BytesMut, text: &str) {
    // The length fits, because a topic name has at most 249 bytes.
    bytes.put_i16(text.len() as i16);
    bytes.put_slice(text.as_bytes());
}

fn text(bytes: &mut Bytes, torn: MalformedMessage) -> Result<String, MalformedMessage> {
    let length = bytes.try_get_u16().map_err(|_| torn)?;
    let length = usize::from(length);
    if bytes.remaining() < length {
        return Err(torn);
    }
    Ok(String::from_utf8_lossy(&bytes.split_to(length)).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(of: &[(&str, &[&str])]) -> Subscriptions {
        let owned = |topics: &[&str]| topics.iter().map(ToString::to_string).collect();
        of.iter()
            .map(|(member, topics)| ((*member).to_owned(), owned(topics)))
            .collect()
    }

    fn counts(of: &[(&str, u32)]) -> BTreeMap<String, u32> {
        of.iter()
            .map(|(topic, count)| ((*topic).to_owned(), *count))
            .collect()
    }

    #[test]
    fn the_range_assignor_divides_each_topic_among_the_members() {
        let members = members(&[("a", &["t", "u"]), ("b", &["t"]), ("c", &["u"])]);
        let shares = assign_ranges(&members, &counts(&[("t", 3), ("u", 1)]));
        assert_eq!(shares["a"]["t"], [0, 1]);
        assert_eq!(shares["b"]["t"], [2]);
        assert_eq!(shares["a"]["u"], [0]);
        assert!(shares["c"].is_empty());
        let without_members = assign_ranges(&Subscriptions::new(), &counts(&[("t", 3)]));
        assert!(without_members.is_empty());
    }

    #[test]
    fn the_assignor_moves_a_partition_only_after_its_current_owner_has_released_it() {
        let mut shares = assign_ranges(
            &members(&[("a", &["t"]), ("b", &["t"])]),
            &counts(&[("t", 4)]),
        );
        let of_a = owned_partitions(cooperative_subscription("t", &[1, 2])).unwrap();
        withhold(&mut shares, "a", "t", &of_a["t"]);
        assert_eq!(shares["a"]["t"], [0, 1]);
        assert_eq!(shares["b"]["t"], [3]);
    }

    #[test]
    fn group_subscriptions_and_partition_assignments_are_unchanged_by_encoding_and_decoding() {
        assert_eq!(
            subscribed_topics(encode_subscription("t")),
            Ok(vec!["t".to_owned()])
        );
        let share =
            MemberAssignment::from([("t".to_owned(), vec![0, 2]), ("u".to_owned(), vec![1])]);
        assert_eq!(
            assigned_partitions(encode_assignment(&share), "t"),
            Ok(vec![0, 2])
        );
        assert_eq!(
            assigned_partitions(encode_assignment(&share), "v"),
            Ok(Vec::new())
        );
        assert_eq!(assigned_partitions(Bytes::new(), "t"), Ok(Vec::new()));
    }

    /// As sent by kafka-python and the Java client: version 1 appends the owned partitions.
    #[test]
    fn decoding_a_subscription_ignores_the_extra_fields_of_a_newer_version() {
        let later = b"\0\x01\0\0\0\x02\0\x01a\0\x01b\xff\xff\xff\xff\0\0\0\0";
        let topics = subscribed_topics(Bytes::from_static(later)).unwrap();
        assert_eq!(topics, ["a", "b"]);
    }

    #[test]
    fn decoding_a_subscription_or_member_assignment_rejects_an_invalid_length_prefix() {
        let lying = Bytes::from_static(b"\0\0\x7f\xff\xff\xff");
        assert_eq!(
            subscribed_topics(lying.clone()),
            Err(MalformedMessage("a subscription"))
        );
        assert_eq!(
            assigned_partitions(lying, "t"),
            Err(MalformedMessage("an assignment"))
        );
        let long = Bytes::from_static(b"\0\0\0\0\0\x01\xff\xffx");
        assert_eq!(
            subscribed_topics(long),
            Err(MalformedMessage("a subscription"))
        );
    }

    #[test]
    fn decoding_a_truncated_assignment_or_subscription_fails() {
        let assignment = encode_assignment(&MemberAssignment::from([("t".to_owned(), vec![0])]));
        assert!(
            (1..assignment.len())
                .all(|end| assigned_partitions(assignment.slice(..end), "t").is_err())
        );
        let subscription = encode_subscription("t");
        assert!(
            (0..subscription.len())
                .all(|end| subscribed_topics(subscription.slice(..end)).is_err())
        );
    }
}
