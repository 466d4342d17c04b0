//! Parsing of an agent's flags.

use model::flags::FlagGroup as _;

use super::*;

pub(crate) fn with(pairs: &[(&str, &str)]) -> Result<Config, BadFlag> {
    let mut values = Flags::defaults();
    values.set("work_dir", "/var/lib/tepui");
    pairs.iter().for_each(|(name, value)| values.set(name, *value));
    Config::from_flags(&values)
}

#[test]
fn defaults_are_usable() {
    let config = with(&[]).unwrap();
    assert_eq!((config.listen.ip.to_string().as_str(), config.listen.port), ("127.0.0.1", 5051));
    assert_eq!(config.isolation, crate::isolation::parse("cgroups,namespaces").unwrap().runtime);
    assert_eq!(config.sandbox_directory, Path::new("/mnt/mesos/sandbox"));
    assert_eq!(config.shutdown_grace, Duration::from_secs(5));
    assert!(config.strict && config.switch_user && config.resources == ConfiguredResources::default());
    // Mesos allows both by default; here the operator has to allow them.
    assert!(!config.shares_pid && !config.shares_ipc);
    assert_eq!(config.reconfiguration, Reconfiguration::Additive);
    assert_eq!(config.logger, Logger { rotation: None, prefix: "CONTAINER_LOGGER_".to_owned() });
    let quota = DiskQuota { measured: false, enforced: false, interval: Duration::from_secs(15) };
    assert_eq!(config.disk_quota, quota);
}

#[test]
fn master_flag_accepts_an_address_or_zk_url_and_hides_the_password() {
    assert_eq!(with(&[("master", "m1:5050")]).unwrap().master.unwrap().to_string(), "m1:5050");
    let config = with(&[("master", "zk://me:secret@zk1:2181/mesos")]).unwrap();
    assert_eq!(config.master.as_ref().unwrap().to_string(), "zk://me:…@zk1:2181/mesos");
    assert!(config.flags.contains(&("master".to_owned(), "zk://me:…@zk1:2181/mesos".to_owned())));
    assert!(!format!("{config:?}").contains("secret"));
}

#[test]
fn sensitive_flag_values_are_redacted() {
    let config = with(&[
        ("docker_config", r#"{"auths":{"r":{"auth":"aHVzaDpodXNo"}}}"#),
        ("executor_environment_variables", r#"{"TOKEN":"hush"}"#),
    ])
    .unwrap();
    let shown: BTreeMap<String, String> = config.flags.into_iter().collect();
    assert_eq!(
        (shown["docker_config"].as_str(), shown["executor_environment_variables"].as_str()),
        ("…", "…")
    );
    let path = with(&[("docker_config", "/etc/tepui/config.json")]).unwrap();
    assert!(path.flags.contains(&("docker_config".to_owned(), "/etc/tepui/config.json".to_owned())));
}

#[test]
fn errors_name_the_flag() {
    for (name, value, part) in [
        ("ip", "0.0.0.0", "--insecure"),
        ("master", "zk://u:hush@h:2181", "zk://…: the URL has no path"),
        ("master", "nonsense", "host:port"),
        ("master", "http://u:hush@h:5050", "…@h:5050: expected host:port"),
        ("docker_registry", "https://u:hush@h", "…@h: expected a registry"),
        ("registry_mirrors", "r=http://u:hush@h", "…@h: a mirror URL can't contain credentials"),
        ("work_dir", "relative", "absolute"),
        ("work_dir", "/a/../b", "absolute"),
        ("work_dir", "/dev/shm/tepui", "has its own /dev"),
        ("sandbox_directory", "/proc/sandbox", "has its own /dev"),
        ("isolation", "cgroups,cgroups", "twice"),
        ("resources", "cpus", "no ':'"),
        ("resources", "[{\"name\":1}]", "name"),
        (
            "resources",
            r#"[{"name":"cpus","type":"SCALAR","scalar":{"value":1},"revocable":{}}]"#,
            "'revocable'",
        ),
        ("domain", "{}", "expected {"),
        ("domain", "[]", "expected"),
        ("reconfiguration_policy", "any", "additive"),
        ("container_logger", "org_apache_mesos_JournaldContainerLogger", "logrotate"),
        ("max_stdout_size", "1KB", "at least 4KB"),
        ("logrotate_stderr_options", "rotate all", "number up to"),
        ("container_disk_watch_interval", "0ns", "15secs"),
        ("acls", r#"{"run_task": []}"#, "did you mean run_tasks"),
        (
            "modules",
            r#"{"libraries":[{"modules":[{"name":"org_apache_mesos_LogrotateContainerLogger"}]}]}"#,
            "--max_stdout_size",
        ),
        ("authenticate_http_executors", "true", "give --jwt_secret_key"),
        ("executor_reregistration_timeout", "16secs", "at most 15secs"),
        ("authenticate_http_readwrite", "true", "give --http_credentials"),
        ("firewall_rules", "[]", "disabled_endpoints"),
        ("docker_registry", "./images", "absolute path"),
        ("docker_registry", "hdfs://x", "absolute path"),
        ("docker_registry", "not a host!", "expected a registry"),
        ("docker_registry", "https://127.0.0.1:1/v2/", "expected a registry"),
        ("docker_registry", "https://", "expected a registry"),
        ("docker_registry", "", "expected a registry"),
        ("gc_disk_headroom", "2", "share"),
        ("executor_environment_variables", "[1]", "JSON object"),
        ("default_container_shm_size", "64", "64MB"),
        ("cgroups_root", "a/../b", "cgroup"),
        ("recover", "x", "cleanup"),
        ("isolation", "cgroups,namespaces/user", "needs the other namespaces"),
        ("user_namespace_ids", "0:65536", "1000 and above"),
        ("user_namespace_ids", "100000", "FIRST:COUNT"),
        ("user_namespace_ids", "4294967290:65536", "FIRST:COUNT"),
        ("container_cpuset_cpus", "all", "0-3,5"),
        ("container_cpuset_mems", "", "0-3,5"),
        ("container_io_weight", "0", "1 to 10000"),
        ("container_io_max", "8:0", "limits after the device"),
        ("container_hugetlb", "2MB=64MB", "cgroups/hugetlb"),
        ("container_hugetlb", "2MB", "2MB=64MB"),
        ("container_pids_max", "5", "from 10 to"),
        ("container_pids_max", "many", "from 10 to"),
        ("task_overhead", "mem:32;disk:1", "cpus and mem"),
        ("task_overhead", "32", "no ':'"),
        ("effective_capabilities", "EVERYTHING", "not a Linux capability"),
        ("bounding_capabilities", "[]", "not a Linux capability"),
        ("registry_mirrors", "nonsense", "mirror"),
        ("registry_token_services", "r.example.com", "registry=host"),
        ("local_image_dirs", "/a,b", "absolute"),
        ("image_gc_config", "[]", "image_disk_headroom"),
        ("image_gc_config", r#"{"image_disk_headroom":0.1}"#, "image_disk_watch_interval"),
        (
            "image_gc_config",
            r#"{"image_disk_headroom":0.1,"image_disk_watch_interval":{"nanoseconds":1},"excluded_images":[1]}"#,
            "docker.name",
        ),
    ] {
        let message = with(&[(name, value)]).unwrap_err().to_string();
        assert!(message.starts_with(&format!("--{name}=")) && message.contains(part), "{message}");
        assert!(!message.contains("hush"), "{message}");
    }
    let open = ("ip", "0.0.0.0");
    assert!(with(&[open, ("insecure", "true")]).is_ok());
    let [readonly, readwrite] =
        ["authenticate_http_readonly", "authenticate_http_readwrite"].map(|switch| (switch, "true"));
    assert!(with(&[open, ("http_credentials", "/c"), readonly, readwrite]).is_ok());
    assert!(with(&[open, ("http_credentials", "/c"), readwrite]).is_err());
    let certified = [open, ("ssl_enabled", "true"), ("ssl_require_client_cert", "true")];
    assert!(with(&certified).is_ok() && with(&certified[..2]).is_err());
}

#[test]
fn all_invalid_flags_are_reported_together() {
    let refused = [("modules_dir", "/m"), ("isolation", "disk/xfs"), ("enforce_container_ports", "true")];
    let message = with(&refused).unwrap_err().to_string();
    assert!(refused.iter().all(|(name, _)| message.contains(&format!("--{name}="))), "{message}");
    assert_eq!(message.lines().count(), 3, "{message}");
}

/// Mesos accepts these flags, and so does tepui: they have no effect, or only tasks that need them fail.
#[test]
fn harmless_unsupported_settings_do_not_prevent_startup() {
    for setting in [("hooks", ""), ("isolation", "filesystem/posix,network/cni,cgroups/cpu")] {
        assert!(with(&[setting]).is_ok(), "{setting:?}");
    }
    for name in ["checkpoint", "slave_subsystems"] {
        assert!(crate::IGNORED.contains(&name), "{name}");
    }
}

#[test]
fn an_unusable_profile_device_or_default_container_prevents_startup() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("empty"), "{}").unwrap();
    let profiles = ("seccomp_config_dir", directory.path().to_str().unwrap());
    let device = |path: &str| {
        format!(r#"{{"allowed_devices": [{{"device": {{"path": "{path}"}}, "access": {{}}}}]}}"#)
    };
    let cases: [(&[(&str, &str)], &str); 6] = [
        (&[profiles, ("seccomp_profile_name", "empty")], "Failed to parse Seccomp profile"),
        (&[("seccomp_profile_name", "empty")], "no --seccomp_config_dir"),
        (&[profiles, ("seccomp_profile_name", "empty"), ("isolation", "cgroups/cpu")], "needs linux/seccomp"),
        (&[("allowed_devices", &device("/dev/absent"))], "can't find the device /dev/absent"),
        (&[("allowed_devices", &device("/dev"))], "not a block or character device"),
        (&[("default_container_info", "{}")], "type"),
    ];

    for (flags, cause) in cases {
        let message = with(flags).unwrap_err().to_string();
        assert!(message.contains(cause), "{message}");
    }
    std::fs::write(directory.path().join("closed"), r#"{"defaultAction": "SCMP_ACT_ERRNO"}"#).unwrap();
    assert!(with(&[profiles, ("seccomp_profile_name", "closed")]).is_ok());
    assert!(with(&[profiles, ("allowed_devices", ""), ("default_container_info", "")]).is_ok());
}

#[test]
fn a_default_container_with_a_setting_that_would_be_dropped_prevents_startup() {
    let read =
        |fields: &str| with(&[("default_container_info", &format!(r#"{{"type": "MESOS", {fields}}}"#))]);
    for (fields, cause) in [
        (r#""docker": {"image": "debian"}"#, "ignores 'docker'"),
        (r#""image": {"kind": "DOCKER", "id": "debian"}"#, "'image'"),
        (r#""linuxInfo": {"ipcInfo": {"mode": "PRIVATE"}}"#, "'linuxInfo'"),
        (r#""linux_info": {"ipc_mode": "PRIVAT"}"#, "'ipc_mode'"),
        (r#""volumes": [{"container_path": "/tmp", "mode": "RW", "hostPath": "t"}]"#, "'hostPath'"),
    ] {
        let message = read(fields).unwrap_err().why;
        assert!(message.contains(cause), "{message}");
    }

    for fields in [
        r#""_comment": "x", "volumes": [], "docker": null"#,
        r#""volumes": {"container_path": "/tmp", "mode": "RW", "host_path": "t"}"#,
        r#""mesos": {"image": {"type": "DOCKER", "docker": {"name": "debian"}}}"#,
    ] {
        assert!(read(fields).is_ok(), "{fields}");
    }
}

#[test]
fn only_the_local_authorizer_is_accepted() {
    assert!(with(&[("authorizer", "local")]).is_ok());
    assert!(with(&[("authorizer", "com_example_Authorizer")]).unwrap_err().why.contains("--acls"));
}

#[test]
fn limiting_swap_is_accepted() {
    with(&[("cgroups_limit_swap", "true")]).unwrap();
}

#[test]
fn registry_flags_accept_urls() {
    let images =
        with(&[("docker_registry", "http://r:5000/"), ("insecure_registries", "a, b")]).unwrap().images;
    assert_eq!(images.registry.as_deref(), Some("r:5000"));
    assert_eq!(images.insecure_registries, ["a", "b", "r:5000"]);
    let images = with(&[("docker_registry", "https://registry-1.docker.io")]).unwrap().images;
    assert_eq!(images.registry.as_deref(), Some("registry-1.docker.io"));
    let images = with(&[("docker_registry", "https://registry-1.docker.io/")]).unwrap().images;
    assert_eq!(images.registry.as_deref(), Some("registry-1.docker.io"));
    assert!(images.insecure_registries.is_empty());
}

#[test]
fn resources_are_parsed_from_text_and_json() {
    let text = with(&[("resources", "cpus:2;mem(web):512")]).unwrap().resources;
    assert_eq!(text.names.iter().collect::<Vec<_>>(), ["cpus", "mem"]);
    let json = r#"[{"name":"cpus","type":"SCALAR","scalar":{"value":2}},
        {"name":"mem","type":"SCALAR","scalar":{"value":512},"role":"web"}]"#;
    assert_eq!(with(&[("resources", json)]).unwrap().resources, text);
    let all = with(&[("resources", "cpus:2"), ("default_role", "ops")]).unwrap().resources;
    assert_eq!(all.resources.to_string(), "cpus(ops):2");
    let role = with(&[("default_role", "ops")]).unwrap().resources.role;
    assert_eq!(role.unwrap().to_string(), "ops");
    let file = "# of this host\ncpus:2 # all\r\n\nmem(web):512;\n";
    assert_eq!(with(&[("resources", file)]).unwrap().resources, text);
    let ports = with(&[("resources", "cpus:1\nports:[1-5, # low\n 7-9,\n11-12]\nmem:5")]).unwrap().resources;
    assert_eq!(ports.resources.to_string(), "cpus:1; ports:[1-5, 7-9, 11-12]; mem:5");
}

#[test]
fn no_flag_is_both_known_and_ignored() {
    let mut names: Vec<&str> =
        Flags::table().iter().flat_map(|f| f.aliases.iter().copied().chain([f.name])).collect();
    names.extend(crate::IGNORED);
    let all = names.len();
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), all);
}

#[test]
fn resources_set_to_zero_are_not_autodetected() {
    let given = with(&[("resources", "cpus:0;disk(web):0")]).unwrap().resources;
    assert!(given.resources.is_empty());
    assert_eq!(given.names.iter().collect::<Vec<_>>(), ["cpus", "disk"]);
}

#[test]
fn mesos_logrotate_logger_names_and_settings_are_accepted() {
    for name in ["logrotate", "org_apache_mesos_LogrotateContainerLogger"] {
        let flags = [
            ("container_logger", name),
            ("max_stderr_size", "1MB"),
            // Unsupported options don't prevent the start.
            ("logrotate_stderr_options", "rotate 3\ncompress"),
        ];
        let rotation = with(&flags).unwrap().logger.rotation.unwrap();
        assert_eq!((rotation.stdout.max_bytes, rotation.stdout.keep), (10 << 20, 0));
        assert_eq!((rotation.stderr.max_bytes, rotation.stderr.keep), (1 << 20, 3));
    }
}

#[test]
fn disk_usage_is_monitored_if_enabled() {
    let quota = |flags: &[(&str, &str)]| with(flags).unwrap().disk_quota;
    assert!(quota(&[("isolation", "cgroups,disk/du")]).measured);
    assert!(quota(&[("isolation", "cgroups,posix/disk")]).measured);
    let enforced =
        quota(&[("enforce_container_disk_quota", "true"), ("container_disk_watch_interval", "1secs")]);
    assert_eq!(enforced, DiskQuota { measured: true, enforced: true, interval: Duration::from_secs(1) });
}

#[test]
fn allowed_capabilities_are_parsed_from_flags() {
    let of = |flags: &[(&str, &str)]| with(flags).map(|config| config.privileges);
    let set = |names: &str| names.split_whitespace().map(|name| name.parse().unwrap()).collect();
    let privileges = |default, bounding, allow_privileged| Privileges { default, bounding, allow_privileged };
    let default = runtime::Capability::defaults;
    assert_eq!(of(&[]), Ok(privileges(default(), default(), false)));
    let json = r#"{"capabilities":["CHOWN","NET_RAW"]}"#;
    // Without the other flag the older one sets both, as its older name did.
    let both = privileges(set("CHOWN NET_RAW"), set("CHOWN NET_RAW"), false);
    assert_eq!(of(&[("effective_capabilities", json)]), Ok(both));
    let wider = privileges(set("CHOWN"), set("CHOWN NET_RAW"), true);
    assert_eq!(of(&[("bounding_capabilities", json), ("allow_privileged", "true")]), Ok(wider));
    let beyond = [("bounding_capabilities", json), ("effective_capabilities", "KILL")];
    assert!(of(&beyond).unwrap_err().to_string().contains("CAP_KILL is not among --bounding_capabilities"));
    let unheld = [("isolation", "cgroups/cpu"), ("effective_capabilities", "KILL")];
    assert!(of(&unheld).unwrap_err().to_string().contains("linux/capabilities in --isolation"));
    assert_eq!(of(&unheld[..1]).unwrap().bounding, runtime::Capability::all());
}

#[test]
fn executor_timeouts_and_token_flags_are_parsed() {
    let of = |flags: &[(&str, &str)]| with(flags).unwrap().executors;
    let usual = of(&[]);
    let seconds = [usual.registration_timeout, usual.reregistration_timeout].map(|timeout| timeout.as_secs());
    assert_eq!((seconds, usual.token_key, usual.needs_token), ([60, 2], None, false));
    let key = ("jwt_secret_key", "/key");
    assert!(!of(&[key]).needs_token);
    let strict = of(&[key, ("authenticate_http_executors", "true")]);
    assert_eq!((strict.token_key, strict.needs_token), (Some("/key".into()), true));
}

#[test]
fn fault_domain_is_parsed() {
    let text = r#"{"fault_domain":{"region":{"name":"r"},"zone":{"name":"z"}}}"#;
    assert_eq!(with(&[("domain", text)]).unwrap().domain.unwrap().fault_domain.unwrap().zone.name, "z");
}

#[test]
fn mesos_image_gc_config_is_parsed() {
    let text = r#"{"image_disk_headroom":0.2,"image_disk_watch_interval":{"nanoseconds":3600000000000},
        "excluded_images":[{"type":"DOCKER","docker":{"name":"busybox"}}]}"#;
    let collection = with(&[("image_gc_config", text)]).unwrap().images.collection.unwrap();
    let excluded = vec!["busybox".to_owned()];
    assert_eq!(collection, ImageCollection { headroom: 0.2, interval: Duration::from_secs(3600), excluded });
    assert_eq!(with(&[]).unwrap().images.collection, None);
}

#[test]
fn container_defaults_are_parsed_from_flags() {
    let config = with(&[
        ("isolation", "cgroups/all,namespaces,namespaces/user"),
        ("user_namespace_ids", "200000:70000"),
        ("container_cpuset_cpus", "0-1"),
        ("container_io_max", "8:0 rbps=1MB; 8:16 wiops=5"),
        ("container_hugetlb", "2MB=64MB,1GB=0GB"),
    ])
    .unwrap();
    assert_eq!(config.user_namespace, Some(runtime::IdRange { base: 200_000, length: 70_000 }));
    let limits = &config.limits;
    assert_eq!((limits.cpuset_cpus.as_deref(), limits.cpuset_mems.as_deref()), (Some("0-1"), None));
    assert_eq!((limits.io_max.len(), limits.hugetlb.len(), limits.pids_max), (2, 2, Some(16_384)));
    let limits = config.limits_by_flag;
    let flags: Vec<&str> = limits.iter().map(|setting| setting.flag).collect();
    assert_eq!(flags, ["container_cpuset_cpus", "container_io_max", "container_hugetlb"]);
    assert_eq!(limits[1].value, "8:0 rbps=1MB; 8:16 wiops=5");
    assert!(limits[0].limits.io_max.is_empty() && limits[1].limits.io_max.len() == 2);
    // Without the isolator the ids are parsed and have no effect.
    assert_eq!(with(&[]).unwrap().user_namespace, None);
    let why = with(&[("isolation", "cgroups/cpu"), ("container_cpuset_cpus", "0")]).unwrap_err().to_string();
    assert!(why.contains("cgroups/cpuset in --isolation"), "{why}");
}
