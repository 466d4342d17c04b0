//! Writes the binary seeds: run `cargo run -p fuzz --example seeds` after the wire crate or the tar reader has changed.
#![allow(clippy::unwrap_used)]

use std::fs;
use std::io::Write;

use fuzz::seeds;
use prost::Message;
use wire::{V1Message, json, link, proto, v1};

fn write(target: &str, name: &str, bytes: &[u8]) {
    let directory = seeds::directory().join(target);
    fs::create_dir_all(&directory).unwrap();
    fs::write(directory.join(name), bytes).unwrap();
}

/// Encodes the JSON seed with that name in protobuf.
fn protobuf<T: V1Message>(name: &str) {
    let text = fs::read(seeds::directory().join("json").join(name)).unwrap();
    let message: T = json::from_slice(&text[1..]).unwrap();
    write("protobuf", name, &[&text[..1], &proto::encode(&message)].concat());
}

fn messages() {
    for name in ["subscribe", "accept", "reconcile", "acknowledge"] {
        protobuf::<v1::scheduler::Call>(name);
    }
    protobuf::<v1::scheduler::Event>("update");
    protobuf::<v1::master::Call>("operator");
    protobuf::<v1::master::Call>("reserve");
    protobuf::<v1::agent::Call>("agent");
    protobuf::<v1::executor::Call>("executor");
    protobuf::<v1::maintenance::Schedule>("maintenance");
}

fn from_agent(name: &str, body: link::from_agent::Body) {
    write("link", name, &[vec![0], link::FromAgent { body: Some(body) }.encode_to_vec()].concat());
}

fn from_master(name: &str, body: impl Into<link::from_master::Body>) {
    write("link", name, &[vec![1], link::FromMaster::new(3, body).encode_to_vec()].concat());
}

fn links() {
    let agent = v1::AgentInfo { hostname: "h".into(), ..Default::default() };
    from_agent(
        "register",
        link::from_agent::Body::Register(link::Register { agent: Some(agent), ..Default::default() }),
    );
    from_agent(
        "pong",
        link::from_agent::Body::Pong(link::Pong { sequence: 7, problem: None, is_disk_full: None }),
    );

    let status = v1::TaskStatus { uuid: Some(vec![1; 16].into()), ..Default::default() };
    let launch_id = "00010203-0405-4607-8809-0a0b0c0d0e0f".to_owned();
    let status = link::Status {
        framework_id: "f".into(),
        status: Some(status),
        latest_state: 1,
        end_reason: None,
        launch_id: launch_id.clone(),
    };
    from_agent("status", link::from_agent::Body::Status(status));

    let task = v1::TaskInfo { name: "t".into(), ..Default::default() };
    let framework = Some(v1::FrameworkInfo::default());
    let run = link::RunTask {
        framework: framework.clone(),
        task: Some(task.clone()),
        launch_id: launch_id.clone(),
    };
    from_master("run", run);

    let run = link::RunTasks {
        framework,
        executor: Some(v1::ExecutorInfo::default()),
        new_executor: true,
        tasks: vec![task],
        launch_ids: vec![launch_id],
        group: true,
    };
    from_master("run_tasks", link::from_master::Body::RunTasks(run.into()));

    from_master(
        "ping",
        link::from_master::Body::Ping(link::Ping { sequence: 1, connected: true, unix_secs: None }),
    );
}

/// DNS queries over UDP and TCP, whose clients accept answers of 1232 bytes.
fn queries() {
    for (transport, name, kind) in [(0_u8, "leader", 1_u8), (1, "_leader._tcp", 33)] {
        let mut query = vec![transport, 0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 1];
        for label in name.split('.').chain(["mesos", ""]) {
            query.push(u8::try_from(label.len()).unwrap());
            query.extend(label.as_bytes());
        }
        query.extend([0, kind, 0, 1]);
        query.extend([0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 0]);
        write("dns", name, &query);
    }
}

/// A small tar archive with all kinds of entries that image layers contain.
fn tars() {
    let mut builder = tar::Builder::new(Vec::new());
    let mut add = |kind: tar::EntryType, path: &str, link: &str, content: &[u8]| {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(0o755);
        header.set_size(content.len() as u64);
        header.set_mtime(1_700_000_000);
        header.set_uid(0);
        header.set_gid(0);
        if !link.is_empty() {
            header.set_link_name(link).unwrap();
        }
        builder.append_data(&mut header, path, content).unwrap();
    };

    add(tar::EntryType::Directory, "bin/", "", b"");
    add(tar::EntryType::Regular, "bin/sh", "", b"#!/bin/true\n");
    add(tar::EntryType::Symlink, "lib", "../../usr/lib", b"");
    add(tar::EntryType::Link, "bin/ash", "bin/sh", b"");
    add(tar::EntryType::Regular, "a/.wh.b", "", b"");
    add(tar::EntryType::Regular, "a/.wh..wh..opq", "", b"");
    add(tar::EntryType::Fifo, "pipe", "", b"");
    add(tar::EntryType::Regular, &format!("{}/name", "long".repeat(40)), "", b"x");

    let plain = builder.into_inner().unwrap();
    for target in ["tar", "unpack"] {
        write(target, "plain", &plain);
        write(target, "pax", &pax());
    }
}

/// A PAX header with a path, a time and an extended attribute, followed by a file.
fn pax() -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    let records = [("path", "usr/name"), ("mtime", "1700000000.5"), ("SCHILY.xattr.user.a", "b")];
    builder.append_pax_extensions(records.iter().map(|(key, value)| (*key, value.as_bytes()))).unwrap();
    let mut header = tar::Header::new_ustar();
    header.set_size(2);
    header.set_mode(0o4755);
    builder.append_data(&mut header, "name", &b"hi"[..]).unwrap();
    let mut bytes = builder.into_inner().unwrap();
    bytes.flush().unwrap();
    bytes
}

/// An archive of `docker save`, with the files that are read before a pull.
fn archives() {
    let listing = br#"[{"Config":"c.json","RepoTags":["a:v1"],"Layers":["1/layer.tar"]}]"#;
    let mut builder = tar::Builder::new(Vec::new());
    for (path, content) in [("manifest.json", &listing[..]), ("c.json", b"{}"), ("1/layer.tar", b"")] {
        let mut header = tar::Header::new_ustar();
        header.set_size(content.len() as u64);
        builder.append_data(&mut header, path, content).unwrap();
    }
    write("archive", "saved", &builder.into_inner().unwrap());
    write("archive", "listing", listing);
}

fn specs() {
    let id = runtime::ContainerId::new("c1").unwrap();
    let mut spec = runtime::ContainerSpec::new(id, vec!["sh".into(), "-c".into(), "true".into()]);
    spec.env = vec![("A".into(), "b".into())];
    write("spec", "command", &serde_json::to_vec(&spec).unwrap());
    spec.rootfs = runtime::Rootfs::Overlay {
        lower: vec!["/a".into(), "/b".into()],
        upper: "/u".into(),
        work: "/w".into(),
    };
    spec.user = Some("1:2".into());
    write("spec", "image", &serde_json::to_vec(&spec).unwrap());
}

fn main() {
    messages();
    links();
    tars();
    archives();
    specs();
    queries();
}
