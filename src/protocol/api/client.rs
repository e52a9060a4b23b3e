//! The APIs of producers and consumers, and those between brokers.

use kafka_protocol::messages::ApiKey;

use super::{SupportedApi, row};

pub(super) const CLIENT_APIS: &[SupportedApi] = &[
    row(ApiKey::Produce, 3, 12)
        .advertised_from(0)
        .request(
            "transactional_id?:string acks:int16 timeout_ms:int32
            topic_data:[]{name:string partition_data:[]{index:int32 records?:bytes}}",
        )
        .response(
            "responses:[]{name:string partition_responses:[]{
              index:int32 error_code:int16 base_offset:int64 log_append_time_ms:int64
              log_start_offset(5+):int64
              record_errors(8+):[]{batch_index:int32 batch_index_error_message?:string}
              error_message?(8+):string
              current_leader(10+, tag 0):{leader_id:int32 leader_epoch:int32}}}
            throttle_time_ms:int32
            node_endpoints(10+, tag 0):[]{node_id:int32 host:string port:int32 rack?:string}",
        ),
    row(ApiKey::Fetch, 4, 18)
        .request(
            "cluster_id?(12+, tag 0):string replica_id(0-14):int32
            replica_state(15+, tag 1):{replica_id:int32 replica_epoch:int64}
            max_wait_ms:int32 min_bytes:int32 max_bytes:int32 isolation_level:int8
            session_id(7+):int32 session_epoch(7+):int32
            topics:[]{topic(0-12):string topic_id(13+):uuid partitions:[]{
              partition:int32 current_leader_epoch(9+):int32 fetch_offset:int64
              last_fetched_epoch(12+):int32 log_start_offset(5+):int64 partition_max_bytes:int32
              replica_directory_id(17+, tag 0):uuid high_watermark(18+, tag 1):int64}}
            forgotten_topics_data(7+):[]{
              topic(0-12):string topic_id(13+):uuid partitions:[]int32}
            rack_id(11+):string",
        )
        .response(
            "throttle_time_ms:int32 error_code(7+):int16 session_id(7+):int32
            responses:[]{topic(0-12):string topic_id(13+):uuid partitions:[]{
              partition_index:int32 error_code:int16 high_watermark:int64
              last_stable_offset:int64 log_start_offset(5+):int64
              diverging_epoch(12+, tag 0):{epoch:int32 end_offset:int64}
              current_leader(12+, tag 1):{leader_id:int32 leader_epoch:int32}
              snapshot_id(12+, tag 2):{end_offset:int64 epoch:int32}
              aborted_transactions?:[]{producer_id:int64 first_offset:int64}
              preferred_read_replica(11+):int32 records?:bytes}}
            node_endpoints(16+, tag 0):[]{node_id:int32 host:string port:int32 rack?:string}",
        ),
    row(ApiKey::ListOffsets, 1, 9)
        .request(
            "replica_id:int32 isolation_level(2+):int8
            topics:[]{name:string partitions:[]{
              partition_index:int32 current_leader_epoch(4+):int32 timestamp:int64}}",
        )
        .response(
            "throttle_time_ms(2+):int32
            topics:[]{name:string partitions:[]{
              partition_index:int32 error_code:int16 timestamp:int64 offset:int64
              leader_epoch(4+):int32}}",
        ),
    row(ApiKey::Metadata, 0, 12)
        .request(
            "topics?:[]{topic_id(10+):uuid name?:string} allow_auto_topic_creation(4+):bool
            include_cluster_authorized_operations(8-10):bool
            include_topic_authorized_operations(8+):bool",
        )
        .response(
            "throttle_time_ms(3+):int32
            brokers:[]{node_id:int32 host:string port:int32 rack?(1+):string}
            cluster_id?(2+):string controller_id(1+):int32
            topics:[]{
              error_code:int16 name?:string topic_id(10+):uuid is_internal(1+):bool
              partitions:[]{
                error_code:int16 partition_index:int32 leader_id:int32 leader_epoch(7+):int32
                replica_nodes:[]int32 isr_nodes:[]int32 offline_replicas(5+):[]int32}
              topic_authorized_operations(8+):int32}
            cluster_authorized_operations(8-10):int32",
        ),
    row(ApiKey::OffsetCommit, 2, 9)
        .request(
            "group_id:string generation_id_or_member_epoch:int32 member_id:string
            group_instance_id?(7+):string retention_time_ms(0-4):int64
            topics:[]{name:string partitions:[]{
              partition_index:int32 committed_offset:int64 committed_leader_epoch(6+):int32
              committed_metadata?:string}}",
        )
        .response(
            "throttle_time_ms(3+):int32
            topics:[]{name:string partitions:[]{partition_index:int32 error_code:int16}}",
        ),
    row(ApiKey::OffsetFetch, 1, 9)
        .request(
            "group_id(0-7):string
            topics?(0-7):[]{name:string partition_indexes:[]int32}
            groups(8+):[]{
              group_id:string member_id?(9+):string member_epoch(9+):int32
              topics?:[]{name:string partition_indexes:[]int32}}
            require_stable(7+):bool",
        )
        .response(
            "throttle_time_ms(3+):int32
            topics(0-7):[]{name:string partitions:[]{
              partition_index:int32 committed_offset:int64 committed_leader_epoch(5+):int32
              metadata?:string error_code:int16}}
            error_code(2-7):int16
            groups(8+):[]{
              group_id:string
              topics:[]{name:string partitions:[]{
                partition_index:int32 committed_offset:int64 committed_leader_epoch:int32
                metadata?:string error_code:int16}}
              error_code:int16}",
        ),
    row(ApiKey::FindCoordinator, 0, 6)
        .request("key(0-3):string key_type(1+):int8 coordinator_keys(4+):[]string")
        .response(
            "throttle_time_ms(1+):int32 error_code(0-3):int16 error_message?(1-3):string
            node_id(0-3):int32 host(0-3):string port(0-3):int32
            coordinators(4+):[]{
              key:string node_id:int32 host:string port:int32 error_code:int16
              error_message?:string}",
        ),
    row(ApiKey::JoinGroup, 0, 9)
        .request(
            "group_id:string session_timeout_ms:int32 rebalance_timeout_ms(1+):int32
            member_id:string group_instance_id?(5+):string protocol_type:string
            protocols:[]{name:string metadata:bytes}
            reason?(8+):string",
        )
        .response(
            "throttle_time_ms(2+):int32 error_code:int16 generation_id:int32
            protocol_type?(7+):string protocol_name?:string leader:string
            skip_assignment(9+):bool member_id:string
            members:[]{member_id:string group_instance_id?(5+):string metadata:bytes}",
        ),
    row(ApiKey::Heartbeat, 0, 4)
        .request(
            "group_id:string generation_id:int32 member_id:string group_instance_id?(3+):string",
        )
        .response("throttle_time_ms(1+):int32 error_code:int16"),
    row(ApiKey::LeaveGroup, 0, 5)
        .request(
            "group_id:string member_id(0-2):string
            members(3+):[]{member_id:string group_instance_id?:string reason?(5+):string}",
        )
        .response(
            "throttle_time_ms(1+):int32 error_code:int16
            members(3+):[]{member_id:string group_instance_id?:string error_code:int16}",
        ),
    row(ApiKey::SyncGroup, 0, 5)
        .request(
            "group_id:string generation_id:int32 member_id:string group_instance_id?(3+):string
            protocol_type?(5+):string protocol_name?(5+):string
            assignments:[]{member_id:string assignment:bytes}",
        )
        .response(
            "throttle_time_ms(1+):int32 error_code:int16 protocol_type?(5+):string
            protocol_name?(5+):string assignment:bytes",
        ),
    row(ApiKey::ConsumerGroupHeartbeat, 0, 1)
        .request(
            "group_id:string member_id:string member_epoch:int32 instance_id?:string rack_id?:string
            rebalance_timeout_ms:int32 subscribed_topic_names?:[]string
            subscribed_topic_regex?(1+):string server_assignor?:string
            topic_partitions?:[]{topic_id:uuid partitions:[]int32}",
        )
        .response(
            "throttle_time_ms:int32 error_code:int16 error_message?:string member_id?:string
            member_epoch:int32 heartbeat_interval_ms:int32
            assignment?:{topic_partitions:[]{topic_id:uuid partitions:[]int32}}",
        ),
    // Offered only so that a client gets an error. Otherwise librdkafka waits in silence for a broker that offers it.
    row(ApiKey::ShareGroupHeartbeat, 1, 1)
        .request(
            "group_id:string member_id:string member_epoch:int32 rack_id?:string
            subscribed_topic_names?:[]string",
        )
        .response(
            "throttle_time_ms:int32 error_code:int16 error_message?:string member_id?:string
            member_epoch:int32 heartbeat_interval_ms:int32
            assignment?:{topic_partitions:[]{topic_id:uuid partitions:[]int32}}",
        ),
    row(ApiKey::SaslHandshake, 0, 1)
        .request("mechanism:string")
        .response("error_code:int16 mechanisms:[]string"),
    row(ApiKey::SaslAuthenticate, 0, 2)
        .request("auth_bytes:bytes")
        .response(
            "error_code:int16 error_message?:string auth_bytes:bytes
            session_lifetime_ms(1+):int64",
        ),
    row(ApiKey::ApiVersions, 0, 4)
        .request("client_software_name(3+):string client_software_version(3+):string")
        .response(
            "error_code:int16
            api_keys:[]{api_key:int16 min_version:int16 max_version:int16}
            throttle_time_ms(1+):int32
            supported_features(3+, tag 0):[]{name:string min_version:int16 max_version:int16}
            finalized_features_epoch(3+, tag 1):int64
            finalized_features(3+, tag 2):[]{
              name:string max_version_level:int16 min_version_level:int16}
            zk_migration_ready(3+, tag 3):bool",
        ),
    row(ApiKey::InitProducerId, 0, 5)
        .request(
            "transactional_id?:string transaction_timeout_ms:int32 producer_id(3+):int64
            producer_epoch(3+):int16",
        )
        .response("throttle_time_ms:int32 error_code:int16 producer_id:int64 producer_epoch:int16"),
    row(ApiKey::OffsetForLeaderEpoch, 2, 4)
        .request(
            "replica_id(3+):int32
            topics:[]{topic:string partitions:[]{
              partition:int32 current_leader_epoch:int32 leader_epoch:int32}}",
        )
        .response(
            "throttle_time_ms:int32
            topics:[]{topic:string partitions:[]{
              error_code:int16 partition:int32 leader_epoch:int32 end_offset:int64}}",
        ),
    row(ApiKey::AddPartitionsToTxn, 0, 5)
        .request(
            "transactions(4+):[]{
              transactional_id:string producer_id:int64 producer_epoch:int16 verify_only:bool
              topics:[]{name:string partitions:[]int32}}
            v3_and_below_transactional_id(0-3):string v3_and_below_producer_id(0-3):int64
            v3_and_below_producer_epoch(0-3):int16
            v3_and_below_topics(0-3):[]{name:string partitions:[]int32}",
        )
        .response(
            "throttle_time_ms:int32 error_code(4+):int16
            results_by_transaction(4+):[]{
              transactional_id:string
              topic_results:[]{name:string results_by_partition:[]{
                partition_index:int32 partition_error_code:int16}}}
            results_by_topic_v3_and_below(0-3):[]{name:string results_by_partition:[]{
              partition_index:int32 partition_error_code:int16}}",
        ),
    row(ApiKey::AddOffsetsToTxn, 0, 4)
        .request("transactional_id:string producer_id:int64 producer_epoch:int16 group_id:string")
        .response("throttle_time_ms:int32 error_code:int16"),
    row(ApiKey::EndTxn, 0, 5)
        .request("transactional_id:string producer_id:int64 producer_epoch:int16 committed:bool")
        .response(
            "throttle_time_ms:int32 error_code:int16 producer_id(5+):int64
            producer_epoch(5+):int16",
        ),
    row(ApiKey::TxnOffsetCommit, 0, 5)
        .request(
            "transactional_id:string group_id:string producer_id:int64 producer_epoch:int16
            generation_id(3+):int32 member_id(3+):string group_instance_id?(3+):string
            topics:[]{name:string partitions:[]{
              partition_index:int32 committed_offset:int64 committed_leader_epoch(2+):int32
              committed_metadata?:string}}",
        )
        .response(
            "throttle_time_ms:int32
            topics:[]{name:string partitions:[]{partition_index:int32 error_code:int16}}",
        ),
    row(ApiKey::WriteTxnMarkers, 1, 1)
        .request(
            "markers:[]{
              producer_id:int64 producer_epoch:int16 transaction_result:bool
              topics:[]{name:string partition_indexes:[]int32} coordinator_epoch:int32}",
        )
        .response(
            "markers:[]{producer_id:int64 topics:[]{
              name:string partitions:[]{partition_index:int32 error_code:int16}}}",
        ),
];
