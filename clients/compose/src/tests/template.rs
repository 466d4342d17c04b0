//! Projects that keep their variables.

use super::Case;

const FILE: &str = "include: ['${PART:-db}.yaml']
services:
  web:
    build: ${CONTEXT:-.}
    command: echo $$HOME ${WORDS:-${OTHER:-a b}}
    init: ${INIT:-true}
    mem_limit: ${MEMORY:-1g}
    ports: ['${PORT:-80}:80', '81:81', {target: '${PORT:-80}'}]
    volumes: ['${DATA:-./data}:/data', './x:/x', {type: bind, source: '${LOGS:-/logs}', target: /logs}]
    networks: ['${NETWORK:-default}']
    env_file: web.env
    environment: [TOKEN, 'PASSWORD=${PASSWORD:?}', '${DEBUG:+DEBUG=1}']
    labels: ['router.${PASSWORD}.rule=a']
  tools: {image: 'tools:$TAG', profiles: [debug]}
";

fn case() -> Case {
    Case::new(FILE)
        .file("compose.override.yaml", "services: {web: {build: {target: x}}}")
        .file("db.yaml", "services: {db: {image: 'db:${TAG:-1}'}}")
        .file("web.env", "KEY=secret-1")
        .variable("TOKEN", "secret-2")
}

fn keeping(mut case: Case) -> crate::Project {
    case.options.keeps_variables = true;
    case.load().unwrap()
}

#[test]
fn a_template_has_no_value_and_loads_as_its_files_do() {
    let mut case = case().variable("PASSWORD", "secret-3").variable("DEBUG", "yes");
    case.options.profiles = vec!["debug".to_owned()];
    let expected = case.at("");

    case.options.keeps_variables = true;
    let template = case.load().unwrap().to_template().to_string();
    assert!(!template.contains("secret-"), "{template}");

    case.options.keeps_variables = false;
    case.options.files = vec!["merged.json".into()];
    assert_eq!(case.file("merged.json", template).at(""), expected);
}

#[test]
fn the_variables_of_all_files_and_profiles_are_listed_without_being_set() {
    let placeholders = keeping(case()).placeholders;
    let names = Vec::from_iter(placeholders.keys().map(String::as_str)).join(" ");
    assert_eq!(names, "CONTEXT DATA DEBUG INIT LOGS MEMORY NETWORK OTHER PART PASSWORD PORT TAG WORDS");
    assert!(placeholders["PASSWORD"].is_required && !placeholders["PORT"].is_required);
    assert_eq!([&placeholders["PORT"].default, &placeholders["DEBUG"].alternate], ["80", "DEBUG=1"]);
}
