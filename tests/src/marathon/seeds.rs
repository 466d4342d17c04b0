//! Runs seeds: `SIM_MARATHONS` sets their number, and `SIM_MARATHON` selects a single one. See
//! [`crate::framework::seeds`].

use super::Simulation;
use super::outages::Outages;
use super::renames::Renames;
use super::replicas::episodes::Episodes;
use super::restores::Restores;
use super::stand_ins::StandIns;
use crate::framework::seeds;
use crate::framework::simulation::Simulation as _;

const DEFAULT_SEEDS: u64 = 8;
const DEFAULT_SEEDS_WITH_VOLUMES: u64 = 4;
const DEFAULT_SEEDS_WITH_IMAGES: u64 = 2;
const DEFAULT_SEEDS_WITH_ROUTED_PORTS: u64 = 4;
const DEFAULT_SEEDS_WITH_REPLICAS: u64 = 4;
const DEFAULT_SEEDS_WITH_EPISODES: u64 = 4;
const DEFAULT_SEEDS_WITH_RESTORES: u64 = 6;
const DEFAULT_SEEDS_WITH_OUTAGES: u64 = 10;
const DEFAULT_SEEDS_WITH_RENAMES: u64 = 6;
const DEFAULT_SEEDS_WITH_STAND_INS: u64 = 6;
const DEFAULT_SEEDS_WITH_DEAD_HOST: u64 = 2;

#[test]
fn apps_converge_under_random_faults() {
    let Some(totals) = seeds::run(DEFAULT_SEEDS, |seed| Simulation::new(seed, None)) else { return };
    let [seeds, events, launches, kills, strict] = totals;
    println!("{seeds} seeds: {events} events, {launches} launches");
    println!(
        "{kills} kills of serving instances, {strict} of them with a minimum to keep and no fault to excuse"
    );
    assert!(launches > 0 && (seeds < DEFAULT_SEEDS || strict > 0), "too little happened");
}

#[test]
fn resident_instances_keep_their_volumes() {
    let Some([seeds, events, launches, ..]) =
        seeds::run(DEFAULT_SEEDS_WITH_VOLUMES, |seed| Simulation::with_volumes(seed, None))
    else {
        return;
    };
    println!("{seeds} seeds with volumes: {events} events, {launches} launches");
}

#[test]
fn restored_apps_use_their_current_volumes_and_no_abandoned_ones() {
    let Some([seeds, events, launches, abandoned, failovers]) =
        seeds::run(DEFAULT_SEEDS_WITH_RESTORES, |seed| Restores::new(seed, None))
    else {
        return;
    };
    println!(
        "{seeds} seeds: {events} events, {launches} launches, {abandoned} abandoned volumes, {failovers} failovers"
    );
    assert!(abandoned > 0 && failovers > 0, "too little happened");
}

/// In this seed an agent gets only the first operation for a reservation, and then rejoins with a new id.
#[test]
fn a_reservation_without_volumes_is_replaced_after_its_agent_has_rejoined() {
    assert_eq!(Simulation::with_volumes(7_600_545, None).run(), Ok(()));
}

#[test]
fn versions_have_one_image_and_old_instances_stay_until_an_agent_has_it() {
    let Some([seeds, events, launches, kills, _]) =
        seeds::run(DEFAULT_SEEDS_WITH_IMAGES, Simulation::with_images)
    else {
        return;
    };
    println!("{seeds} seeds with images: {events} events, {launches} launches, {kills} kills");
    assert!(kills > 0, "too little happened");
}

#[test]
fn new_instances_get_no_traffic_and_replace_nothing_until_their_port_is_open() {
    let Some([seeds, events, launches, _, gated]) =
        seeds::run(DEFAULT_SEEDS_WITH_ROUTED_PORTS, Simulation::with_routed_ports)
    else {
        return;
    };
    println!("{seeds} seeds with routed ports: {events} events, {launches} launches, {gated} of them gated");
    assert!(gated > 0, "too little happened");
}

#[test]
fn holds_and_roots_serve_only_their_replicas_and_go_with_them() {
    let Some([seeds, events, launches, holds, roots]) =
        seeds::run(DEFAULT_SEEDS_WITH_REPLICAS, |seed| Simulation::with_replicas(seed, None))
    else {
        return;
    };
    println!(
        "{seeds} seeds with replicas: {events} events, {launches} launches, {holds} on holds, {roots} on kept roots"
    );
    assert!(holds > 0 && roots > 0, "too little happened");
}

#[test]
fn replicas_keep_their_room_and_files_through_each_episode() {
    let Some([seeds, events, failovers, holds, roots]) =
        seeds::run(DEFAULT_SEEDS_WITH_EPISODES, |seed| Episodes::new(seed, None))
    else {
        return;
    };
    println!(
        "{seeds} seeds: {events} events, {failovers} failovers, {holds} launches on holds, {roots} on kept roots"
    );
    assert!(failovers > 0 && holds > 0 && roots > 0, "too little happened");
}

#[test]
fn daily_work_goes_on_while_a_fault_lasts() {
    let Some([seeds, events, operations, failovers, holds]) =
        seeds::run(DEFAULT_SEEDS_WITH_OUTAGES, Outages::new)
    else {
        return;
    };
    println!(
        "{seeds} seeds: {events} events, {operations} operations, {failovers} failovers, {holds} launches on holds"
    );
    assert!(failovers > 0 && holds > 0, "too little happened");
}

#[test]
fn data_has_one_writer_across_renames_and_deletions() {
    let Some([seeds, events, launches, failovers, blind]) =
        seeds::run(DEFAULT_SEEDS_WITH_RENAMES, Renames::new)
    else {
        return;
    };
    println!(
        "{seeds} seeds: {events} events, {launches} launches, {failovers} failovers, {blind} changes on a lost host"
    );
    assert!(failovers > 0 && blind > 0, "too little happened");
}

#[test]
fn stand_ins_serve_for_dead_hosts_and_do_no_harm_to_paused_ones() {
    let Some([seeds, events, episodes, stand_ins, failovers]) =
        seeds::run(DEFAULT_SEEDS_WITH_STAND_INS, StandIns::new)
    else {
        return;
    };
    println!(
        "{seeds} seeds: {events} events, {episodes} episodes, {stand_ins} stand-ins, {failovers} failovers"
    );
    assert!(stand_ins > 0 && failovers > 0, "too little happened");
}

#[test]
fn apps_converge_although_a_host_stays_dead() {
    seeds::run(DEFAULT_SEEDS_WITH_DEAD_HOST, Simulation::with_dead_host);
}

/// In this seed a single replica with a kept root is updated start-first, so that two instances have its number.
#[test]
fn a_replica_serves_on_while_its_successor_has_the_record() {
    assert_eq!(Simulation::with_replicas(29, None).run(), Ok(()));
}

/// In this seed a service is scaled down right after a failover, and the status of an old replica arrives last.
#[test]
fn scaling_down_after_a_failover_removes_the_added_replica() {
    assert_eq!(Episodes::new(14, None).run(), Ok(()));
}
