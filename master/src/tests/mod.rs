//! Tests of the whole master over real sockets, with an HTTP scheduler and an agent on the gRPC link.
//!
//! The table lists the test of each fact about Mesos' behaviour that the design is based on, by file (http, behaviour, metrics,
//! flags) and section. A test is `module::name` in this directory, or a story of the simulation. [`parity`] checks that it exists.
//!
//! | fact | test |
//! |---|---|
//! | http 1: both spellings, `.json`, trailing slash, longest prefix, 404, `/..` | negotiation::all_route_aliases_respond |
//! | http 1: pipelined requests are answered in order | process::pipelined_requests_are_answered_in_order |
//! | http 1: gzip of bodies of 1024 bytes and more | process::large_responses_are_compressed_if_the_client_accepts_gzip |
//! | http 1: streams and files are not compressed | cluster_pages::streams_are_never_compressed |
//! | http 1: `?jsonp=NAME`, `text/javascript` | process::common_endpoints_return_the_right_status_codes |
//! | http 1: 405 with Allow and a text; 501 for UNKNOWN | negotiation::checks_of_the_operator_endpoint_come_in_mesos_order |
//! | http 2: 307 with `//host:port`, 503 without a leader and before recovery, 500 of /redirect; /redirect, /health, /flags, /version everywhere | failures::standby_masters_redirect_clients_and_a_lost_leadership_ends_all_streams |
//! | http 2: /redirect/x is 404 | process::common_endpoints_return_the_right_status_codes |
//! | http 2: /tasks with limit, offset, order, framework_id, task_id; slave_id, framework_id | pages::tasks_are_filtered_sorted_and_paginated |
//! | http 2: /teardown takes a form, POST only, 400 for a missing or unknown id | negotiation::teardown_accepts_a_form_body |
//! | http 2: UPDATE_FRAMEWORK 200, other calls of schedulers 202 | watching::operator_stream_sends_a_snapshot_and_then_every_change |
//! | http 4: order of checks of the scheduler endpoint; Accept for SUBSCRIBE and RECONCILE_OPERATIONS only | negotiation::checks_of_the_scheduler_endpoint_come_in_mesos_order |
//! | http 4: order of checks of the operator endpoint | negotiation::checks_of_the_operator_endpoint_come_in_mesos_order |
//! | http 4: JSON preferred, `*/*`, `application/*`, q=0 | negotiation::json_is_preferred_and_protobuf_given_on_request |
//! | http 4: stream ids: 400 missing, 400 other, 403 not subscribed | lifecycle::calls_must_carry_the_current_stream_id |
//! | http 4: heartbeats of schedulers: at once, then each interval, announced | lifecycle::heartbeats_start_immediately_and_repeat |
//! | http 4: heartbeats of operators: one right after SUBSCRIBED; no stream id; type of the records | watching::operator_stream_sends_a_snapshot_and_then_every_change |
//! | http 4: a refused SUBSCRIBE is 200 with one ERROR | negotiation::a_refused_subscription_is_200_with_one_error_event |
//! | http 4: calls that read answer 200 with their part | pages::read_calls_return_their_response_type |
//! | http 4: GET_METRICS | process::metrics_use_mesos_keys |
//! | http 4: GET_ and SET_LOGGING_LEVEL, 200 with an empty body | process::log_level_change_is_temporary |
//! | http 4: LIST_FILES and READ_FILE: 400, 404 | negotiation::checks_of_the_operator_endpoint_come_in_mesos_order |
//! | http 4: READ_FILE and /files: 500 | process::a_file_that_cannot_be_read_is_500 |
//! | http 4: GET_AGENTS has recovered agents | cluster_pages::recovered_agents_are_listed_until_they_reregister |
//! | http 4: MARK_AGENT_GONE: 200 again, 404, 503 | story agent_gone |
//! | http 4: TEARDOWN 200 empty, 400 unknown | lifecycle::teardown_removes_the_framework_everywhere |
//! | http 5: /state, /state-summary, /slaves, /frameworks, /tasks, /roles, field by field | pages::endpoints_match_the_mesos_format |
//! | http 5: every list of an empty cluster | cluster_pages::endpoints_describe_an_empty_cluster |
//! | http 5: S of an agent that is away | cluster_pages::endpoints_list_connected_and_disconnected_agents |
//! | http 5: F connected, disconnected, completed; /roles of several frameworks, with all above | cluster_pages::endpoints_list_frameworks_and_their_roles |
//! | http 5: /roles: sums with the roles below, what a quota has consumed | cluster_pages::roles_include_the_resources_of_subroles |
//! | http 5: T with labels and networks of its statuses | cluster_pages::all_task_status_fields_are_reported |
//! | http 5: /files/browse, read, download, debug; /logging/toggle; /system/stats.json | process::common_endpoints_return_the_right_status_codes |
//! | http 5: /version | process::version_endpoint_reports_the_api_version |
//! | metrics: keys of /metrics/snapshot | process::metrics_use_mesos_keys |
//! | metrics: transitions by state, source and reason | cluster_pages::all_task_status_fields_are_reported |
//! | metrics: the size of a registry in a file | cluster_pages::recovered_agents_are_listed_until_they_reregister |
//! | metrics: two snapshots a second, more wait (here: no limit) | process::snapshots_of_metrics_are_answered_at_once |
//! | flags: publish_per_framework_metrics | process::metrics_of_frameworks_can_be_omitted |
//! | flags: max_operator_event_stream_subscribers, the oldest is closed | watching::oldest_operator_stream_is_closed_at_the_limit |
//! | flags: max_completed_tasks_per_framework | cluster_pages::completed_tasks_are_kept_up_to_their_limit |
//! | flags: offer_timeout | story offer_timeout |
//! | flags: agent_removal_rate_limit | story agent_removal_rate_limit |
//! | flags: recovery_agent_removal_limit | story recovery_agent_removal_limit |
//! | behaviour 2: re-subscription closes the older stream with "Framework failed over" | lifecycle::a_second_subscription_takes_over |
//! | behaviour 2: UPDATE_FRAMEWORK: refused fields, rescinded offers, sent only when changed | story update_framework |
//! | behaviour 2: removal ends tasks as KILLED, completed ids can't come back | lifecycle::teardown_removes_the_framework_everywhere |
//! | behaviour 3: REQUEST does nothing; SHUTDOWN and MESSAGE as far as they reach | story executor_calls |
//! | http 4, 5: executors in offers, /state, /slaves and GET_EXECUTORS | executors::endpoints_and_offers_list_custom_executors |
//! | behaviour 3: MESSAGE in both directions, SHUTDOWN, FAILURE with a status | executors::custom_executor_gets_messages_and_exits |
//! | behaviour 3: a task group is launched whole | executors::task_group_is_sent_in_one_message |
//! | behaviour 3: ACCEPT with invalid offers: LOST or DROPPED | story invalid_offers |
//! | behaviour 4: RECONCILE_OPERATIONS by agent | story reconcile_operations |
//! | behaviour 5, 6: reasons and states with and without PARTITION_AWARE | story reasons |
//! | behaviour 6: UNREACHABLE and LOST of an unreachable agent, and back | story agent_unreachable |
//! | behaviour 6: GONE of an agent that leaves | story agent_unregisters |
//! | behaviour 6: GONE_BY_OPERATOR | story agent_gone |
//! | behaviour 7: acknowledgements, latest state | story updates_and_latest_state |
//! | behaviour 8: RECONCILE, explicit and implicit | story reconcile |
//! | behaviour 8: RECONCILE while agents are recovered | story reconcile_after_failover |
//! | behaviour 8: KILL on a disconnected agent is remembered | story kill_while_agent_is_away |
//! | behaviour 9: agents below 1.0.0 are refused | story version_too_old |
//! | behaviour 9, http 5: domains of master and agents | cluster_pages::regions_and_zones_are_published |
//! | behaviour 2, 9: agents of other regions, with and without REGION_AWARE; refused ones | story agent_domains |
//! | behaviour 13: agents that come back with more or less | story agent_comes_back_with_another_total |
//! | behaviour 13, http 5: what of them is shown | cluster_pages::changed_agent_total_is_reported |
//! | behaviour 9: unregistering while another write is under way | story unregister_while_written |
//! | behaviour 22: the event stream in order | story operators_watch |

mod agent;
mod client;
mod cluster_pages;
mod executors;
mod failures;
mod hostile;
mod launch_ids;
mod levels;
mod lifecycle;
mod load;
mod negotiation;
mod networks;
mod pages;
mod parity;
mod process;
mod quota;
mod scheduler;
mod secrets;
mod virtual_addresses;
mod watcher;
mod watching;

use std::time::Duration;

use model::flags::FlagGroup as _;

use crate::config::{Config, RegistryBackend};
use crate::flags::Flags;
use crate::logic::Settings;
use crate::{Master, RunningMaster};

/// Timeout for each operation, long enough for slow machines.
fn wait_timeout() -> Duration {
    testkit::timeout_secs(60)
}

/// Waits for a future, and panics after [`wait_timeout`].
async fn with_timeout<T>(what: impl Future<Output = T>) -> T {
    tokio::time::timeout(wait_timeout(), what).await.expect("this must happen soon")
}

/// A configuration with a free port, the registry in memory, and short intervals.
fn config() -> Config {
    let mut values = Flags::defaults();
    for (name, value) in
        [("port", "0"), ("registry", "in_memory"), ("cluster", "test"), ("hostname", "master.test")]
    {
        values.set(name, value);
    }
    let mut config = Config::from_flags(&values).expect("these flags are right");
    config.settings.allocation_interval = Duration::from_millis(50);
    config
}

async fn start(config: Config) -> RunningMaster {
    let running = Master::start(config).await.expect("nothing is in the way");
    assert!(with_timeout(running.wait_until_leading()).await);
    running
}

/// The configuration of [`config`] with other settings of the decision logic.
fn with_settings(change: impl FnOnce(&mut Settings)) -> Config {
    let mut config = config();
    change(&mut config.settings);
    config
}

fn with_file(directory: &std::path::Path) -> Config {
    Config { registry: RegistryBackend::File(directory.to_owned()), ..config() }
}
