//! The APIs of admin clients and tools.

use kafka_protocol::messages::ApiKey;

use super::{SupportedApi, row};

pub(super) const ADMIN_APIS: &[SupportedApi] = &[
    row(ApiKey::DescribeGroups, 0, 6)
        .request("groups:[]string include_authorized_operations(3+):bool")
        .response(
            "throttle_time_ms(1+):int32
            groups:[]{
              error_code:int16 error_message?(6+):string group_id:string group_state:string
              protocol_type:string protocol_data:string
              members:[]{
                member_id:string group_instance_id?(4+):string client_id:string
                client_host:string member_metadata:bytes member_assignment:bytes}
              authorized_operations(3+):int32}",
        ),
    row(ApiKey::ConsumerGroupDescribe, 0, 1)
        .request("group_ids:[]string include_authorized_operations:bool")
        .response(
            "throttle_time_ms:int32
            groups:[]{
              error_code:int16 error_message?:string group_id:string group_state:string
              group_epoch:int32 assignment_epoch:int32 assignor_name:string
              members:[]{
                member_id:string instance_id?:string rack_id?:string member_epoch:int32
                client_id:string client_host:string subscribed_topic_names:[]string
                subscribed_topic_regex?:string
                assignment:{topic_partitions:[]{topic_id:uuid topic_name:string partitions:[]int32}}
                target_assignment:{
                  topic_partitions:[]{topic_id:uuid topic_name:string partitions:[]int32}}
                member_type(1+):int8}
              authorized_operations:int32}",
        ),
    row(ApiKey::ListGroups, 0, 5)
        .request("states_filter(4+):[]string types_filter(5+):[]string")
        .response(
            "throttle_time_ms(1+):int32 error_code:int16
            groups:[]{
              group_id:string protocol_type:string group_state(4+):string group_type(5+):string}",
        ),
    row(ApiKey::CreateTopics, 2, 7)
        .request(
            "topics:[]{
              name:string num_partitions:int32 replication_factor:int16
              assignments:[]{partition_index:int32 broker_ids:[]int32}
              configs:[]{name:string value?:string}}
            timeout_ms:int32 validate_only:bool",
        )
        .response(
            "throttle_time_ms:int32
            topics:[]{
              name:string topic_id(7+):uuid error_code:int16 error_message?:string
              topic_config_error_code(5+, tag 0):int16 num_partitions(5+):int32
              replication_factor(5+):int16
              configs?(5+):[]{
                name:string value?:string read_only:bool config_source:int8 is_sensitive:bool}}",
        ),
    row(ApiKey::DeleteTopics, 1, 6)
        .request(
            "topics(6+):[]{name?:string topic_id:uuid} topic_names(0-5):[]string timeout_ms:int32",
        )
        .response(
            "throttle_time_ms:int32
            responses:[]{
              name?:string topic_id(6+):uuid error_code:int16 error_message?(5+):string}",
        ),
    row(ApiKey::DeleteRecords, 0, 2)
        .request(
            "topics:[]{name:string partitions:[]{partition_index:int32 offset:int64}}
            timeout_ms:int32",
        )
        .response(
            "throttle_time_ms:int32
            topics:[]{name:string partitions:[]{
              partition_index:int32 low_watermark:int64 error_code:int16}}",
        ),
    row(ApiKey::DescribeTransactions, 0, 0)
        .request("transactional_ids:[]string")
        .response(
            "throttle_time_ms:int32
            transaction_states:[]{
              error_code:int16 transactional_id:string transaction_state:string
              transaction_timeout_ms:int32 transaction_start_time_ms:int64 producer_id:int64
              producer_epoch:int16 topics:[]{topic:string partitions:[]int32}}",
        ),
    row(ApiKey::ListTransactions, 0, 2)
        .request(
            "state_filters:[]string producer_id_filters:[]int64 duration_filter(1+):int64
            transactional_id_pattern?(2+):string",
        )
        .response(
            "throttle_time_ms:int32 error_code:int16 unknown_state_filters:[]string
            transaction_states:[]{
              transactional_id:string producer_id:int64 transaction_state:string}",
        ),
    row(ApiKey::DescribeConfigs, 1, 4)
        .request(
            "resources:[]{resource_type:int8 resource_name:string configuration_keys?:[]string}
            include_synonyms:bool include_documentation(3+):bool",
        )
        .response(
            "throttle_time_ms:int32
            results:[]{
              error_code:int16 error_message?:string resource_type:int8 resource_name:string
              configs:[]{
                name:string value?:string read_only:bool config_source:int8 is_sensitive:bool
                synonyms:[]{name:string value?:string source:int8}
                config_type(3+):int8 documentation?(3+):string}}",
        ),
    row(ApiKey::DescribeLogDirs, 1, 4)
        .request("topics?:[]{topic:string partitions:[]int32}")
        .response(
            "throttle_time_ms:int32 error_code(3+):int16
            results:[]{
              error_code:int16 log_dir:string
              topics:[]{name:string partitions:[]{
                partition_index:int32 partition_size:int64 offset_lag:int64 is_future_key:bool}}
              total_bytes(4+):int64 usable_bytes(4+):int64}",
        ),
    row(ApiKey::AlterConfigs, 0, 2)
        .request(
            "resources:[]{
              resource_type:int8 resource_name:string configs:[]{name:string value?:string}}
            validate_only:bool",
        )
        .response(
            "throttle_time_ms:int32
            responses:[]{
              error_code:int16 error_message?:string resource_type:int8 resource_name:string}",
        ),
    row(ApiKey::CreatePartitions, 0, 3)
        .request(
            "topics:[]{name:string count:int32 assignments?:[]{broker_ids:[]int32}}
            timeout_ms:int32 validate_only:bool",
        )
        .response(
            "throttle_time_ms:int32
            results:[]{name:string error_code:int16 error_message?:string}",
        ),
    row(ApiKey::DeleteGroups, 0, 2)
        .request("groups_names:[]string")
        .response(
            "throttle_time_ms:int32
            results:[]{group_id:string error_code:int16}",
        ),
    row(ApiKey::ElectLeaders, 0, 2)
        .request(
            "election_type(1+):int8 topic_partitions?:[]{topic:string partitions:[]int32}
            timeout_ms:int32",
        )
        .response(
            "throttle_time_ms:int32 error_code(1+):int16
            replica_election_results:[]{topic:string partition_result:[]{
              partition_id:int32 error_code:int16 error_message?:string}}",
        ),
    row(ApiKey::AlterPartitionReassignments, 0, 1)
        .request(
            "timeout_ms:int32 allow_replication_factor_change(1+):bool
            topics:[]{name:string partitions:[]{partition_index:int32 replicas?:[]int32}}",
        )
        .response(
            "throttle_time_ms:int32 allow_replication_factor_change(1+):bool error_code:int16
            error_message?:string
            responses:[]{name:string partitions:[]{
              partition_index:int32 error_code:int16 error_message?:string}}",
        ),
    row(ApiKey::ListPartitionReassignments, 0, 0)
        .request("timeout_ms:int32 topics?:[]{name:string partition_indexes:[]int32}")
        .response(
            "throttle_time_ms:int32 error_code:int16 error_message?:string
            topics:[]{name:string partitions:[]{
              partition_index:int32 replicas:[]int32 adding_replicas:[]int32
              removing_replicas:[]int32}}",
        ),
    row(ApiKey::IncrementalAlterConfigs, 0, 1)
        .request(
            "resources:[]{
              resource_type:int8 resource_name:string
              configs:[]{name:string config_operation:int8 value?:string}}
            validate_only:bool",
        )
        .response(
            "throttle_time_ms:int32
            responses:[]{
              error_code:int16 error_message?:string resource_type:int8 resource_name:string}",
        ),
    row(ApiKey::OffsetDelete, 0, 0)
        .request(
            "group_id:string
            topics:[]{name:string partitions:[]{partition_index:int32}}",
        )
        .response(
            "error_code:int16 throttle_time_ms:int32
            topics:[]{name:string partitions:[]{partition_index:int32 error_code:int16}}",
        ),
    row(ApiKey::DescribeAcls, 1, 3)
        .request(
            "resource_type_filter:int8 resource_name_filter?:string pattern_type_filter:int8
            principal_filter?:string host_filter?:string operation:int8 permission_type:int8",
        )
        .response(
            "throttle_time_ms:int32 error_code:int16 error_message?:string
            resources:[]{
              resource_type:int8 resource_name:string pattern_type:int8
              acls:[]{principal:string host:string operation:int8 permission_type:int8}}",
        ),
    row(ApiKey::CreateAcls, 1, 3)
        .request(
            "creations:[]{
              resource_type:int8 resource_name:string resource_pattern_type:int8
              principal:string host:string operation:int8 permission_type:int8}",
        )
        .response("throttle_time_ms:int32 results:[]{error_code:int16 error_message?:string}"),
    row(ApiKey::DeleteAcls, 1, 3)
        .request(
            "filters:[]{
              resource_type_filter:int8 resource_name_filter?:string pattern_type_filter:int8
              principal_filter?:string host_filter?:string operation:int8 permission_type:int8}",
        )
        .response(
            "throttle_time_ms:int32
            filter_results:[]{
              error_code:int16 error_message?:string
              matching_acls:[]{
                error_code:int16 error_message?:string resource_type:int8 resource_name:string
                pattern_type:int8 principal:string host:string operation:int8 permission_type:int8}}",
        ),
    row(ApiKey::DescribeClientQuotas, 0, 1)
        .request("components:[]{entity_type:string match_type:int8 match?:string} strict:bool")
        .response(
            "throttle_time_ms:int32 error_code:int16 error_message?:string
            entries?:[]{
              entity:[]{entity_type:string entity_name?:string}
              values:[]{key:string value:float64}}",
        ),
    // Offered only so that a client gets an error which says that there are no quotas.
    row(ApiKey::AlterClientQuotas, 0, 1)
        .request(
            "entries:[]{
              entity:[]{entity_type:string entity_name?:string}
              ops:[]{key:string value:float64 remove:bool}}
            validate_only:bool",
        )
        .response(
            "throttle_time_ms:int32
            entries:[]{
              error_code:int16 error_message?:string
              entity:[]{entity_type:string entity_name?:string}}",
        ),
    row(ApiKey::DescribeUserScramCredentials, 0, 0)
        .request("users?:[]{name:string}")
        .response(
            "throttle_time_ms:int32 error_code:int16 error_message?:string
            results:[]{
              user:string error_code:int16 error_message?:string
              credential_infos:[]{mechanism:int8 iterations:int32}}",
        ),
    row(ApiKey::AlterUserScramCredentials, 0, 0)
        .request(
            "deletions:[]{name:string mechanism:int8}
            upsertions:[]{
              name:string mechanism:int8 iterations:int32 salt:bytes salted_password:bytes}",
        )
        .response(
            "throttle_time_ms:int32
            results:[]{user:string error_code:int16 error_message?:string}",
        ),
    row(ApiKey::DescribeQuorum, 0, 2)
        .request("topics:[]{topic_name:string partitions:[]{partition_index:int32}}")
        .response(
            "error_code:int16 error_message?(2+):string
            topics:[]{topic_name:string partitions:[]{
              partition_index:int32 error_code:int16 error_message?(2+):string leader_id:int32
              leader_epoch:int32 high_watermark:int64
              current_voters:[]{
                replica_id:int32 replica_directory_id(2+):uuid log_end_offset:int64
                last_fetch_timestamp(1+):int64 last_caught_up_timestamp(1+):int64}
              observers:[]{
                replica_id:int32 replica_directory_id(2+):uuid log_end_offset:int64
                last_fetch_timestamp(1+):int64 last_caught_up_timestamp(1+):int64}}}
            nodes(2+):[]{node_id:int32 listeners:[]{name:string host:string port:uint16}}",
        ),
    row(ApiKey::DescribeCluster, 0, 2)
        .request(
            "include_cluster_authorized_operations:bool endpoint_type(1+):int8
            include_fenced_brokers(2+):bool",
        )
        .response(
            "throttle_time_ms:int32 error_code:int16 error_message?:string endpoint_type(1+):int8
            cluster_id:string controller_id:int32
            brokers:[]{broker_id:int32 host:string port:int32 rack?:string is_fenced(2+):bool}
            cluster_authorized_operations:int32",
        ),
    row(ApiKey::DescribeProducers, 0, 0)
        .request("topics:[]{name:string partition_indexes:[]int32}")
        .response(
            "throttle_time_ms:int32
            topics:[]{name:string partitions:[]{
              partition_index:int32 error_code:int16 error_message?:string
              active_producers:[]{
                producer_id:int64 producer_epoch:int32 last_sequence:int32 last_timestamp:int64
                coordinator_epoch:int32 current_txn_start_offset:int64}}}",
        ),
    row(ApiKey::GetTelemetrySubscriptions, 0, 0)
        .request("client_instance_id:uuid")
        .response(
            "throttle_time_ms:int32 error_code:int16 client_instance_id:uuid subscription_id:int32
            accepted_compression_types:[]int8 push_interval_ms:int32 telemetry_max_bytes:int32
            delta_temporality:bool requested_metrics:[]string",
        ),
    row(ApiKey::PushTelemetry, 0, 0)
        .request(
            "client_instance_id:uuid subscription_id:int32 terminating:bool compression_type:int8
            metrics:bytes",
        )
        .response("throttle_time_ms:int32 error_code:int16"),
    row(ApiKey::ListConfigResources, 0, 1)
        .request("resource_types(1+):[]int8")
        .response(
            "throttle_time_ms:int32 error_code:int16
            config_resources:[]{resource_name:string resource_type(1+):int8}",
        ),
    row(ApiKey::DescribeTopicPartitions, 0, 0)
        .request(
            "topics:[]{name:string} response_partition_limit:int32
            cursor?:{topic_name:string partition_index:int32}",
        )
        .response(
            "throttle_time_ms:int32
            topics:[]{
              error_code:int16 name?:string topic_id:uuid is_internal:bool
              partitions:[]{
                error_code:int16 partition_index:int32 leader_id:int32 leader_epoch:int32
                replica_nodes:[]int32 isr_nodes:[]int32 eligible_leader_replicas?:[]int32
                last_known_elr?:[]int32 offline_replicas:[]int32}
              topic_authorized_operations:int32}
            next_cursor?:{topic_name:string partition_index:int32}",
        ),
];
