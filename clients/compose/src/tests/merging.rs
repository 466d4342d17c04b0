//! Override files, `extends`, `include`, profiles and the project's name.

use serde_json::json;

use super::{Case, yaml};

#[test]
fn an_override_file_is_merged_key_by_key() {
    let base = "command: a a, user: a, ports: [1, 2], volumes: [./a:/x], cap_add: [A], dns: [a], expose: [1], \
                environment: [A=1, B=1, C=1], logging: {driver: a, options: {a: 1}}";
    let over = "command: b b, user: '', ports: [2, 3], volumes: [./b:/x], cap_add: [B, A], dns: !override [b], \
                expose: !reset [], environment: {B: 2, C: !reset null}, logging: {driver: b}";
    let case = Case::service(base).file("compose.override.yaml", format!("services: {{a: {{{over}}}}}"));
    let mut service = case.at("/services/a");
    assert_eq!(service["ports"].take().as_array().unwrap().len(), 3);
    let expected = "{image: a, command: [b, b], ports: ~, cap_add: [A, B], dns: [b], environment: {A: '1', B: '2'}, \
                    volumes: [{type: bind, source: /shop/b, target: /x, bind: {}}], logging: {driver: b}, \
                    networks: {default: ~}}";
    assert_eq!(service, yaml(expected));
}

#[test]
fn extends_resolves_paths_relative_to_the_defining_file() {
    let main = "services: {a: {extends: b, user: !reset ~}, b: {extends: {file: lib/base.yaml, service: c}, user: b}}";
    let base = "services: {c: {extends: d, volumes: [./x:/x]}, d: {image: d}, unused: {image: '${NO?}'}}";
    let case = Case::new(main).file("lib/base.yaml", base);
    assert_eq!(case.at("/services/a/volumes/0/source"), "/shop/lib/x");
    assert_eq!(case.at("/services/a/image"), "d");
    assert_eq!(case.at("/services/a/user"), json!(null));
    assert_eq!(case.at("/services/b/user"), "b");
    assert!(case.load().unwrap().services["a"].list("volumes")[0].flag("relative"));
}

#[test]
fn an_included_project_has_its_own_directory_and_variables() {
    let included = "services: {db: {image: $IMAGE$TAG, secrets: [s], volumes: [./x:/x]}}\nsecrets: {s: {environment: S}}";
    let case = Case::new("include: [db/compose.yaml]\nservices: {db: {user: '${IMAGE-none}'}}")
        .file(".env", "TAG=1")
        .file("db/.env", "IMAGE=db\nTAG=2\nS=secret")
        .file("db/compose.yaml", included);
    assert_eq!(case.at("/services/db/image"), "db1");
    assert_eq!(case.at("/services/db/user"), "none");
    assert_eq!(case.at("/services/db/volumes/0/source"), "/shop/db/x");
    assert_eq!(case.load().unwrap().environment["S"], "secret");
}

#[test]
fn a_build_without_context_has_the_directory_of_its_project() {
    let included =
        "services: {api: {build: {args: [A=1]}}, cron: {extends: {file: ../lib/base.yaml, service: b}}}";
    let over = "services: {api: {build: {target: x}}, web: {build: {target: x}}}";
    let case = Case::new(
        "include: [api/compose.yaml]\nservices: {web: {build: ./web}, \
                          mail: {extends: {file: lib/base.yaml, service: b}}}",
    )
    .file("api/compose.yaml", included)
    .file("lib/base.yaml", "services: {b: {build: {target: y}}}")
    .file("compose.override.yaml", over);
    for (service, context) in
        [("api", "/shop/api"), ("cron", "/shop/api"), ("web", "/shop/web"), ("mail", "/shop")]
    {
        assert_eq!(case.at(&format!("/services/{service}/build/context")), context, "{service}");
    }
}

#[test]
fn includes_that_define_a_name_differently_are_refused_unless_nothing_starts() {
    let part = "services: {db: {image: $IMAGE}}\nsecrets: {s: {file: s}}";
    let mut case = Case::new("include: [a/c.yaml, b/c.yaml]")
        .file("a/c.yaml", part)
        .file("a/.env", "IMAGE=a")
        .file("b/c.yaml", part)
        .file("b/.env", "IMAGE=b");
    let errors = case.errors();
    assert!(errors.contains("compose.yaml:1: services.db: a/c.yaml:1 and b/c.yaml:1 define it"), "{errors}");
    assert!(errors.contains("secrets.s: a/c.yaml:2 and b/c.yaml:2"), "{errors}");

    case.options.starts_nothing = true;
    assert_eq!(case.at("/services/db/image"), "a");

    let undone = Case::new("include: [{path: [db.yaml, over.yaml]}, db.yaml]")
        .file("db.yaml", "services: {db: {image: a}}")
        .file("over.yaml", "services: {db: {image: b}}");
    assert!(undone.errors().contains("db.yaml:1 is included twice"));
}

#[test]
fn a_file_that_two_includes_share_counts_once() {
    let part = |network: &str| format!("{{include: [db.yaml], networks: {{default: {network}}}}}");
    let db =
        "services: {db: {image: a, deploy: {resources: {reservations: {devices: [{capabilities: [gpu]}]}}}}}";
    let case = Case::new("include: [a.yaml, b.yaml]\nservices: {db: {image: b}}")
        .file("a.yaml", part("~"))
        .file("b.yaml", part("{name: proxy}"))
        .file("db.yaml", db);
    assert_eq!(case.at("/services/db/deploy/resources/reservations/devices").as_array().unwrap().len(), 1);
    assert_eq!(case.at("/services/db/image"), "b");
    assert_eq!(case.at("/networks/default/name"), "proxy");
}

#[test]
fn an_override_replaces_subnets_and_a_tmpfs_of_the_same_path() {
    let file = |tmpfs: &str, pools: &str| {
        format!(
            "services: {{a: {{image: a, tmpfs: {tmpfs}}}}}\nnetworks: {{default: {{ipam: {{config: {pools}}}}}}}"
        )
    };
    let base = file("['/cache:size=1m', /tmp]", "[{subnet: 10.1.0.0/24, gateway: 10.1.0.9}]");
    let case =
        Case::new(base).file("compose.override.yaml", file("'/cache:size=2m'", "[{subnet: 10.2.0.0/24}]"));
    assert_eq!(case.at("/services/a/tmpfs"), json!(["/cache:size=2m", "/tmp"]));
    assert_eq!(case.at("/networks/default/ipam/config"), json!([{"subnet": "10.2.0.0/24"}]));

    let case =
        case.file("compose.override.yaml", file("[]", "[{subnet: 10.1.0.0/24, ip_range: 10.1.0.0/25}]"));
    assert_eq!(case.at("/networks/default/ipam/config/0/gateway"), "10.1.0.9");
}

#[test]
fn an_override_of_a_dependency_resets_its_other_keys_only_in_the_short_syntax() {
    let base = "services: {a: {image: a, depends_on: {b: {condition: service_healthy, required: false}}}, b: {image: b}}";
    for (over, expected) in [
        ("{b: {restart: true}}", "{condition: service_healthy, required: false, restart: true}"),
        ("[b]", "{condition: service_started, required: true}"),
    ] {
        let over = format!("services: {{a: {{depends_on: {over}}}}}");
        let case = Case::new(base).file("compose.override.yaml", over);
        assert_eq!(case.at("/services/a/depends_on/b"), yaml(expected));
    }
}

#[test]
fn a_named_service_activates_its_profiles_and_the_empty_one_is_the_default() {
    let text = "services:
  a: {image: a, container_name: web, profiles: ['', prod]}
  b: {image: b, container_name: web, profiles: [test]}
  c: {image: c, profiles: [tools], depends_on: [d], volumes: ['data:/data']}
  d: {image: d, profiles: [tools]}
volumes: {data: }";
    let mut case = Case::new(text);
    assert_eq!(Vec::from_iter(case.load().unwrap().services.into_keys()), ["a"]);

    case.options.services = vec!["c".to_owned()];
    let mut project = case.variable("COMPOSE_PROFILES", "test").load().unwrap();
    assert_eq!(Vec::from_iter(project.services.keys()), ["b", "c", "d"]);
    assert_eq!(Vec::from_iter(&project.profiles), ["", "prod", "test", "tools"]);

    project.retain_services(&["d".to_owned()].into());
    assert_eq!((project.services.len(), project.volumes.len()), (1, 0));
}

#[test]
fn profiles_select_services_and_their_resources() {
    let text = "services:
  a: {image: a, depends_on: {b: {condition: service_healthy, required: false}}}
  b: {image: b, profiles: [debug], volumes: ['data:/data']}
volumes: {data: }";
    let case = Case::new(text);
    assert_eq!(case.load().unwrap().disabled, ["b".to_owned()].into());
    assert_eq!(case.at("/volumes"), json!(null));
    let case = case.file(".env", "COMPOSE_PROFILES=x,debug");
    assert_eq!(case.at("/volumes"), json!({"data": {"name": "shop_data"}}));
}

#[test]
fn file_and_name_flags_override_environment_variables() {
    let mut case = Case::service("").file("sub/other.yaml", "{name: My.$N, services: {b: {image: b}}}");
    case.options.directory.push("sub");
    assert_eq!(case.at("/name"), "shop");
    case = case.file(".env", "COMPOSE_FILE=other.yaml\nN=App");
    assert_eq!(case.at("/name"), "myapp");
    case = case.variable("COMPOSE_PROJECT_NAME", "variable");
    assert_eq!(case.at("/name"), "variable");
    case.options.name = Some("flag".to_owned());
    case.options.files = vec!["..".into(), "-".into()];
    case.options.stdin = Some(b"services: {a: {user: $COMPOSE_PROJECT_NAME}}".to_vec());
    assert_eq!(case.at("/services"), yaml("a: {image: a, user: flag, networks: {default: ~}}"));
}

#[test]
fn a_name_in_the_file_loses_its_slash_with_a_warning() {
    let case = Case::new("{name: shop/prod, services: {a: {image: a}}}");
    assert_eq!(case.at("/name"), "shopprod");
    assert!(case.warnings().contains("give -p or COMPOSE_PROJECT_NAME"));

    let case = case.variable("COMPOSE_PROJECT_NAME", "shop/prod");
    assert_eq!(case.warnings(), "");
}

#[test]
fn project_directory_is_the_base_of_paths_variables_and_the_name() {
    let mut case =
        Case::service("user: $WHO, volumes: ['./x:/x']").file(".env", "WHO=top").file("sub/.env", "WHO=sub");
    case.options.project_directory = Some("sub".into());
    for files in [vec![], vec!["compose.yaml".into()]] {
        case.options.files = files;
        assert_eq!(case.at("/name"), "sub");
        assert_eq!(case.at("/services/a/user"), "sub");
        assert_eq!(case.at("/services/a/volumes/0/source"), "/shop/sub/x");
    }

    case.options.project_directory = Some("typo".into());
    assert!(case.errors().contains("/shop/typo is not a directory"));
}

#[test]
fn one_off_mounts_and_ports_override_those_of_the_service() {
    let mut case =
        Case::new("{services: {a: {image: a, ports: [80], volumes: ['./x:/x']}}, volumes: {data: ~}}");
    case.options.directory.push("sub");
    case.options.one_off = Some(crate::OneOff {
        service: "a".to_owned(),
        volumes: vec!["./$in:/x:ro".to_owned(), "shop_data:/data".to_owned()],
        ports: vec!["3000:81".to_owned()],
    });
    assert_eq!(case.at("/services/a/volumes/0/source"), "/shop/sub/$$in");
    assert_eq!(case.at("/services/a/volumes/1/source"), "data");
    assert_eq!(case.at("/services/a/ports/0/target"), 81);

    case.options.one_off.as_mut().unwrap().volumes = vec!["other:/data".to_owned()];
    assert!(case.errors().contains("undefined volume"));
}
