//! The routers that are served or hidden here are so in Traefik 3.7.1.

use serde_json::{Value as Json, json};

use super::*;
use crate::translate::{self, translate};

const FLAGS: &str = "--providers.docker --entryPoints.plain.address=:80 --entrypoints.safe.address :8443";
const REDIRECT: &str = "--entrypoints.plain.http.redirections.entryPoint.to=safe";
const SOCKET: &str = "/var/run/docker.sock:/var/run/docker.sock:ro";

/// A project with Traefik and `web`, whose router `r` also has the fields in `router`.
fn file(flags: &str, router: &str) -> Json {
    let mut labels = json!({"traefik.http.routers.r.rule": "Host(`a.b`)"});
    for (field, value) in router.split(' ').filter_map(|field| field.split_once('=')) {
        labels[format!("traefik.http.routers.r.{field}")] = json!(value);
    }
    json!({
        "services": {
            "proxy": {
                "image": "traefik:v3", "command": format!("{FLAGS} {flags}"), "volumes": [SOCKET],
                "ports": ["80:80", "443:8443", "8080:8080"],
            },
            "web": {"image": "app", "expose": [80], "depends_on": ["proxy"], "labels": labels},
        },
        "networks": {"back": {}, "shared": {"external": true}},
    })
}

fn load(file: &Json) -> Project {
    let options = crate::Options {
        directory: "/nonexistent/shop".into(),
        files: vec!["-".into()],
        stdin: Some(file.to_string().into_bytes()),
        ..crate::Options::default()
    };
    let mut project = crate::load(&options).unwrap();
    stand_in(&mut project);
    project
}

/// The values of the Traefik labels that `web` is deployed with, in the order of their keys. `rule` stands for a rule.
fn labels(file: &Json) -> String {
    let stack = translate(&load(file), &translate::Options::default()).unwrap();
    assert_eq!(stack.objects[0].id, "/shop/web");

    let app = stack.objects[0].definition.to_json();
    let labels = app["labels"].as_object().unwrap().iter().filter(|(key, _)| key.starts_with("traefik."));
    let values =
        labels.map(|(key, value)| if key.ends_with(".rule") { "rule" } else { value.as_str().unwrap() });
    Vec::from_iter(values).join(" ")
}

#[test]
fn routers_keep_their_ports() {
    let tls = "--entrypoints.safe.http.tls.certresolver=le";
    for (flags, router, expected) in [
        ("--api.insecure --log.level=INFO", "", "web rule"),
        ("", "tls=true", "websecure rule true"),
        ("", "entryPoints=plain,other", "web rule"),
        ("", "entrypoints=web", ""),
        ("", "entrypoints=safe", ""),
        ("", "entrypoints=plain tls=true", ""),
        (tls, "", "web,websecure rule"),
        (format!("{tls} {REDIRECT}").as_str(), "", "websecure rule"),
        (REDIRECT, "entrypoints=plain", "https web tepui-https rule noop@internal"),
    ] {
        assert_eq!(labels(&file(flags, router)), expected, "{flags} {router}");
    }
}

#[test]
fn services_that_traefik_hides_get_no_route() {
    let mut opt_in = file("--providers.docker.exposedByDefault=false", "");
    assert_eq!(labels(&opt_in), "");
    assert!(load(&opt_in).stand_in.unwrap().remark.ends_with("no route leads to web"));
    for (value, expected) in [("true", "web rule"), ("1", "web rule"), ("yes", ""), ("", "")] {
        opt_in["services"]["web"]["labels"]["traefik.enable"] = json!(value);
        assert_eq!(labels(&opt_in), expected, "{value}");
    }

    let rule = json!({"traefik.http.routers.r.rule": "Host(`a.b`)"});
    for web in [
        json!({"image": "app", "labels": rule, "networks": ["back"]}),
        json!({"image": "app", "labels": rule, "network_mode": "host"}),
        json!({"image": "app", "deploy": {"labels": rule}}),
        json!({"image": "app", "labels": {"traefik.frontend.rule": "Host:a.b"}}),
    ] {
        let mut file = file("", "");
        file["services"]["web"] = web;
        assert_eq!(labels(&file), "", "{file}");
    }
}

#[test]
fn middlewares_and_a_redirect_in_traefiks_labels_are_carried_over() {
    let mut file = file("--entrypoints.safe.http.tls", "middlewares=auth@docker");
    file["services"]["proxy"]["labels"] = json!({
        "traefik.http.middlewares.auth.basicauth.users": "ann",
        "traefik.http.middlewares.up.redirectscheme.scheme": "https",
        "traefik.http.routers.all.rule": "HostRegexp(`{host:.+}`)",
        "traefik.http.routers.all.entrypoints": "plain",
        "traefik.http.routers.all.middlewares": "up",
        "traefik.http.routers.api.rule": "Host(`proxy.b`)",
        "traefik.http.routers.api.service": "api@internal",
    });
    assert_eq!(labels(&file), "ann websecure auth@docker rule");

    file["services"]["proxy"]["labels"]["traefik.http.routers.all.priority"] = json!("1");
    assert_eq!(labels(&file), "ann web,websecure auth@docker rule");

    file["services"]["proxy"]["labels"]["traefik.enable"] = json!("false");
    assert_eq!(labels(&file), "web,websecure auth@docker rule");
}

#[test]
fn anything_else_is_refused_with_the_edits() {
    let with = |key: &str, value: Json| {
        let mut file = file("", "");
        file["services"]["proxy"][key] = value;
        file
    };
    let beside = |key: &str, value: &str| {
        let mut file = file("", "");
        file["services"]["other"] = json!({"image": "app", key: [value]});
        file
    };
    assert!(load(&beside("environment", "URL=http://proxy.example/proxy")).stand_in.is_some());

    for (file, reason) in [
        (beside("labels", "traefik.http.routers.r.rule=Host(`c.d`)"), "two services have"),
        (beside("environment", "URL=http://proxy/api"), "other calls it"),
        (beside("command", "--to=proxy:443"), "other calls it"),
        (file("--providers.docker.constraints=x", ""), "constraints"),
        (file("--providers.file.directory=/x", ""), "providers.file"),
        (file("--entrypoints.safe.http.middlewares=auth", ""), "http.middlewares"),
        (file("--entrypoints.safe.http.tls.options=mtls", ""), "tls.options"),
        (file("--entrypoints.admin.address=:8080", ""), "entry point \"admin\""),
        (file("--entrypoints.plain.http.redirections.entrypoint.to=:444", ""), "its redirect"),
        (file("", "service=other"), "leads to \"other\""),
        (with("command", json!("--api")), "lacks --providers.docker"),
        (with("ports", json!(["127.0.0.1:80:80", "443:8443"])), "entry point \"plain\""),
        (with("volumes", json!([SOCKET, "/srv/x:/etc/traefik/"])), "configuration file"),
        (with("volumes", json!([SOCKET, "/srv/x:/traefik.toml"])), "configuration file"),
        (with("networks", json!(["default", "shared"])), "external network"),
        (with("entrypoint", json!("sh")), "key entrypoint"),
        (with("environment", json!(["TRAEFIK_PROVIDERS_DOCKER=true"])), "variables"),
        (with("labels", json!(["traefik.http.routers.block.rule=Path(`/x`)"])), "router \"block\""),
    ] {
        let errors = translate(&load(&file), &translate::Options::default()).err().unwrap().to_string();
        assert!(errors.contains(reason) && errors.contains("traefik.enable=false"), "{reason}: {errors}");
    }

    for file in [with("volumes", json!([])), with("image", json!("traefik/whoami"))] {
        let project = load(&file);
        assert!(project.services.contains_key("proxy") && project.obstacles.is_empty());
    }
}
