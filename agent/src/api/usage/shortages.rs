//! Reports a host's lack of memory or processes, from the measurements that the history takes anyway.

use runtime::cgroups::Supply;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;

use super::super::Api;
use super::measure::Measured;
use crate::logic::View;
use crate::logic::shortages::{HostOomExit, ProcessCount, Reading, Shortages, Survey};

pub(super) struct ShortageWatch {
    shortages: Shortages,
    exits: Option<Receiver<HostOomExit>>,
}

impl ShortageWatch {
    pub(super) fn new(api: &Api) -> ShortageWatch {
        ShortageWatch { shortages: Shortages::default(), exits: api.context.containers.host_oom_exits() }
    }

    pub(super) async fn next_exit(&mut self) -> HostOomExit {
        while let Some(exits) = &mut self.exits {
            match exits.recv().await {
                Ok(exit) => return exit,
                // Only the latest kills are named anyway.
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => break,
            }
        }
        std::future::pending().await
    }

    pub(super) fn report(
        &mut self,
        api: &Api,
        view: &View,
        executors: &[Measured],
        exit: Option<HostOomExit>,
    ) {
        let readings =
            executors.iter().map(|measured| (measured.executor.run.container.clone(), read(measured)));
        let survey = Survey { readings: readings.collect(), processes: count_all_processes(api), exit };

        let problems = self.shortages.update(serving::clock::now(), &survey, || view.occupants());
        serving::problems::set("memory and processes of the host", problems);
    }
}

fn read(measured: &Measured) -> Option<Reading> {
    let total = measured.total()?;
    let containers = || measured.containers.iter().filter_map(|(_, statistics)| statistics.as_ref());
    let counts = containers()
        .filter_map(|usage| Some(ProcessCount { used: usage.pids_current?, limit: usage.pids_limit? }));
    let count_kills = |is_for_host: bool| {
        containers()
            .filter(|usage| usage.has_host_oom_kills == is_for_host)
            .filter_map(|usage| usage.oom_kills)
            .sum()
    };

    Some(Reading {
        memory: total.memory_anon_bytes.unwrap_or(0),
        host_oom_kills: count_kills(true),
        limit_oom_kills: count_kills(false),
        processes: total.threads.unwrap_or(0),
        tightest: counts.max_by_key(|count| count.percent()),
    })
}

fn count_all_processes(api: &Api) -> Option<ProcessCount> {
    let runtime = api.context.prepuller.as_ref()?.runtime();
    let layout = &runtime.host().layout;
    let common = layout.common_limit(&api.config.cgroups_root, Supply::Processes)?;
    Some(ProcessCount { used: common.used().ok()??, limit: common.current().ok()?? })
}
