//! Tests which login is used for which image.

use super::*;
use crate::reference::ImageName;

fn reference(name: &str) -> RegistryRef {
    let ImageName::Registry(reference) = name.parse().unwrap() else { panic!("{name}") };
    reference
}

#[test]
fn credentials_are_looked_up_by_host() {
    let text = r#"{"auths":{"https://index.docker.io/v1/":{"auth":"dTpwOnE="},
        "H.example:5000":{"username":"a","password":"b"},"none.example":{},
        "token.example":{"auth":"dTpw","identitytoken":"x"}},
        "credHelpers":{"ecr.example":"ecr-login"},"HttpHeaders":{}}"#;
    let config = DockerConfig::parse(text).unwrap();
    let written = |name: &str| config.stored(&reference(name)).cloned();
    let header = |name: &str| written(name).and_then(|credential| credential.header());
    assert_eq!(header("busybox").as_deref(), Some("Basic dTpwOnE="));
    assert_eq!(header("h.example:5000/a/b").as_deref(), Some("Basic YTpi"));
    assert_eq!(written("h.example/a"), None);
    assert_eq!(written("none.example/a"), None);
    assert_eq!(written("token.example/a"), Some(Credential::IdentityToken("x".into())));
    assert_eq!(config.helpers["ecr.example"], "ecr-login");
    assert!(config.clone().without_helpers().helpers.is_empty());
    assert!(!format!("{config:?}").contains("dTpwOnE"), "secrets show in Debug");
}

#[test]
fn the_older_dockercfg_is_read() {
    let text = r#"{"https://index.docker.io/v1/":{"auth":"dTpwOnE=","email":"u@h.example"},
        "h.example:5000":{"auth":"YTpi"}}"#;
    let config = DockerConfig::parse(text).unwrap();
    for (name, expected) in [("busybox", "Basic dTpwOnE="), ("h.example:5000/a", "Basic YTpi")] {
        let written = config.stored(&reference(name)).and_then(Credential::header);
        assert_eq!(written.as_deref(), Some(expected));
    }
    for other in [r#"{"credsStore":"x"}"#, r#"{"HttpHeaders":{"auth":""},"detachKeys":"x"}"#, "{}"] {
        assert!(DockerConfig::parse(other).unwrap().auths.is_empty(), "{other}");
    }
}

#[test]
fn credentials_with_the_longest_matching_path_win() {
    let login = |key: &str| format!(r#""{key}":{{"username":"{key}","password":"p"}}"#);
    let keys = [
        "h.example/team-a",
        "h.example/team-b/",
        "H.example/team-b/app/deep",
        "v.example/v1/",
        "https://v2.example/v2/",
        "https://both.example/v1/",
        "both.example",
        "docker.io/team",
    ];
    let text = format!(
        r#"{{"auths":{{{}}},"credsStore":"all","credHelpers":{{"own.example":"own"}}}}"#,
        keys.map(login).join(",")
    );
    let config = DockerConfig::parse(&text).unwrap();
    let user = |name: &str| match config.stored(&reference(name)) {
        Some(Credential::Password { user, .. }) => user.clone(),
        _ => String::new(),
    };
    for (image, expected) in [
        ("h.example/team-a", "h.example/team-a"),
        ("h.example/team-a/x/y:tag", "h.example/team-a"),
        ("h.example/team-b/app", "h.example/team-b/"),
        ("h.example/team-b/app/deep", "H.example/team-b/app/deep"),
        ("h.example/team-b/app/deeper", "h.example/team-b/"),
        ("h.example/team-ab", ""),
        ("h.example/other", ""),
        ("v.example/v1", "v.example/v1/"),
        ("v.example/any", "v.example/v1/"),
        ("v2.example/any", "https://v2.example/v2/"),
        ("both.example/any", "both.example"),
        ("team/app", "docker.io/team"),
        ("busybox", ""),
    ] {
        assert_eq!(user(image), expected, "{image}");
    }
    let program = |name: &str| config.helper_program(&reference(name)).cloned().unwrap_or_default();
    assert_eq!(program("h.example/team-a/x"), "", "a login for the path before the store for all");
    assert_eq!((program("h.example/x"), program("own.example/x")), ("all".to_owned(), "own".to_owned()));
}

#[test]
fn invalid_config_is_rejected_without_leaking_its_content() {
    let error = DockerConfig::parse(r#"{"auths":{"h":{"auth":"c2VjcmV0"}}}"#).err().unwrap().to_string();
    assert!(error.contains("user:password") && !error.contains("c2VjcmV0"), "{error}");
    assert!(DockerConfig::parse("{\"auths\": [secret]}").is_err());
}

#[test]
fn entry_for_the_registry_api_url_is_preferred() {
    // The entries that `docker login` writes for Docker Hub after a login in the browser.
    let of = |host: &str| {
        let login = |path: &str, user: &str| format!(r#""https://{host}/v1/{path}":{{"username":"{user}"}}"#);
        let all = [login("", "me"), login("access-token", "a"), login("refresh-token", "r")].join(",");
        DockerConfig::parse(&format!(r#"{{"auths":{{{all}}}}}"#)).unwrap()
    };
    let user = |config: &DockerConfig, name: &str| match config.stored(&reference(name)) {
        Some(Credential::Password { user, .. }) => user.clone(),
        _ => String::new(),
    };
    assert_eq!(user(&of("index.docker.io"), "busybox"), "me");
    assert_eq!(user(&of("r.example:5000"), "r.example:5000/a"), "me");
    let tokens = r#"{"auths":{"https://index.docker.io/v1/refresh-token":{"username":"r"}}}"#;
    assert_eq!(user(&DockerConfig::parse(tokens).unwrap(), "busybox"), "", "no login but a token for Docker");
    let other = r#"{"auths":{"https://h.example/login":{"username":"page"},"https://h.example/v2/":{"username":"api"}}}"#;
    assert_eq!(user(&DockerConfig::parse(other).unwrap(), "h.example/a"), "api");
}

#[test]
fn null_and_empty_values_are_treated_as_absent() {
    let login = r#""h.example":{"auth":"YTpi","username":null,"identitytoken":null}"#;
    for text in [
        format!(r#"{{"auths":{{{login}}},"credHelpers":null,"credsStore":null}}"#),
        format!(r#"{{"auths":{{{login},"r.example":null}},"credHelpers":{{"r.example":null}}}}"#),
        format!("{{{login},\"r.example\":null}}"),
    ] {
        let config = DockerConfig::parse(&text).unwrap_or_else(|error| panic!("{text}: {error}"));
        let header = config.stored(&reference("h.example/a")).and_then(Credential::header);
        assert_eq!(header.as_deref(), Some("Basic YTpi"), "{text}");
        assert!(config.helpers.is_empty());
    }
    for nothing in ["", " \n", "null", "{}", r#"{"auths":null}"#] {
        assert!(DockerConfig::parse(nothing).unwrap().auths.is_empty(), "{nothing:?}");
    }
}

#[tokio::test]
async fn docker_config_file_is_reloaded() {
    let place = tempfile::tempdir().unwrap();
    let path = place.path().join("config.json");
    let config = DockerConfig::load_if_there(&path).unwrap();
    assert!(DockerConfig::load(&path).is_err());
    let write = |password: &str| {
        let text = format!(r#"{{"auths":{{"h.example":{{"username":"u","password":"{password}"}}}}}}"#);
        std::fs::write(&path, format!("\u{feff}{text}")).unwrap();
    };
    let password = |config: &DockerConfig| match config.stored(&reference("h.example/a")) {
        Some(Credential::Password { password, .. }) => password.clone(),
        _ => String::new(),
    };
    write("one");
    let config = config.reload().await;
    assert_eq!(password(&config), "one");
    write("two");
    let config = config.reload().await;
    assert_eq!(password(&config), "two");
    // The file is just being written.
    for text in ["", "\u{feff}\n", "{\"auths\":"] {
        std::fs::write(&path, text).unwrap();
        assert_eq!(password(&config.clone().reload().await), "two", "{text:?}");
    }
    std::fs::remove_file(&path).unwrap();
    let config = config.reload().await;
    assert_eq!(password(&config), "two");
    std::fs::write(&path, "{}").unwrap();
    assert_eq!(password(&config.reload().await), "");
}
