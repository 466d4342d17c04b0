//! Tests real definitions, of all versions and with typical mistakes, in `tests/samples`. `expected.tsv` has Marathon's
//! response to each: the status, or several if its versions differ; a path of the error, with `*` for any rest; and the
//! features that a definition needs.

use std::fs;
use std::path::Path;

use marathon::api::Refusal;
use marathon::api::change::{
    Update, create_app, create_group, create_pod, update_app, update_group, update_pod,
};
use marathon::api::json::{Embed, GroupEmbed};
use marathon::api::schema::{APP, Cluster, GROUP, POD, read_body};
use marathon::logic::{Change, PathId, Request, View};
use serde_json::{Value, json};

use crate::scheduler::{Scheduler, cluster};

/// Features that are not supported yet.
const LACKING: [&str; 2] = ["external-volumes", "docker-parameters"];

pub struct Sample {
    pub file: String,
    request: String,
    status: String,
    path: String,
    needs: Vec<String>,
    pub body: Vec<u8>,
}

pub fn all() -> Vec<Sample> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/samples");
    let table = fs::read_to_string(directory.join("expected.tsv")).unwrap();
    let sample = |line: &str| {
        let mut columns = line.split('\t').map(str::to_owned);
        let mut next = || columns.next().unwrap();
        let (file, request, status, path, needs) = (next(), next(), next(), next(), next());
        let needs = needs.split(',').filter(|need| !need.is_empty()).map(str::to_owned).collect();
        let body = fs::read(directory.join(&file)).unwrap();
        Sample { file, request, status, path, needs, body }
    };
    let samples: Vec<Sample> = table.lines().skip(1).map(sample).collect();
    assert_eq!(samples.len(), 117);
    samples
}

impl Sample {
    fn change(&self, view: &View, cluster: &Cluster) -> Result<Change, Refusal> {
        let body = read_body(&self.body)?;
        match self.request.as_str() {
            "POST /v2/apps" => create_app(view, cluster, &body),
            "POST /v2/groups" => create_group(view, cluster, None, &body),
            "PUT /v2/groups" => update_group(view, cluster, None, &body),
            "POST /v2/pods" => create_pod(view, cluster, &body),
            other => panic!("{other}"),
        }
    }

    /// Whether this is Marathon's response, or an error about a missing feature.
    fn allows(&self, refusal: Option<&Refusal>) -> bool {
        let status = refusal.map_or(200, |refusal| refusal.status);
        if status == 422 && self.needs.iter().any(|need| LACKING.contains(&need.as_str())) {
            return true;
        }
        // Marathon leaves the paths of secrets to its plugins. These samples name secrets of other directories.
        if ["160-secret-env.json", "162-secret-file-and-pull.json"].contains(&self.file.as_str()) {
            return refusal.is_some_and(|refusal| refusal.body.to_string().contains("all below it, not for"));
        }
        let statuses: Vec<&str> = self.status.split('|').collect();
        if status < 300 || statuses == ["500"] {
            return status < 300 && statuses.iter().any(|status| status.starts_with('2')) || status == 422;
        }
        let details = refusal.and_then(|refusal| refusal.body["details"].as_array());
        let mut paths = details.into_iter().flatten().filter_map(|detail| detail["path"].as_str());
        let is_named = self.path.is_empty()
            || paths.any(|path| match self.path.strip_suffix('*') {
                Some(start) => path.starts_with(start),
                None => path == self.path,
            });
        statuses.contains(&status.to_string().as_str()) && is_named
    }
}

#[test]
fn sample_requests_get_the_same_response_as_in_marathon() {
    for sample in all() {
        let mut scheduler = Scheduler::new();
        let change = sample.change(&scheduler.view(), &cluster());
        let made =
            change.and_then(|change| scheduler.request(Request::Change(change)).0.map_err(Refusal::from));
        let refusal = made.err();
        assert!(sample.allows(refusal.as_ref()), "{}: {refusal:?}", sample.file);
    }
}

#[test]
fn resubmitting_sample_responses_changes_nothing() {
    let mut apps = 0;
    for sample in all() {
        let mut scheduler = Scheduler::new();
        let Ok(change) = sample.change(&scheduler.view(), &cluster()) else { continue };
        if scheduler.request(Request::Change(change)).0.is_err() {
            continue;
        }
        let view = scheduler.view();
        for (id, _, goal) in view.apps_below(&PathId::root()) {
            apps += 1;
            let answer = view.app_json(scheduler.now, id, Embed::SINGLE).unwrap();
            assert_eq!(APP.unknown_fields(&answer), [], "{}", sample.file);
            for partial in [true, false] {
                let update = Update { partial, create: true };
                let change = update_app(&view, &cluster(), id, &answer, update)
                    .unwrap_or_else(|refusal| panic!("{} {answer}: {refusal:?}", sample.file));
                let target = change.apps[id].target.as_ref().unwrap();
                assert_eq!((&target.spec, target.count), (&*goal.spec, goal.count), "{}", sample.file);
            }
            // Creating another app from the response gives the same definition.
            let mut copy = answer;
            copy["id"] = json!("/copy/of/it");
            let change = create_app(&view, &cluster(), &copy).unwrap();
            assert_eq!(change.apps.values().next().unwrap().target.as_ref().unwrap().spec, *goal.spec);
        }
        for (id, _, goal) in view.pods_below(&PathId::root()) {
            let answer = view.pod_json(id, goal);
            assert_eq!(POD.unknown_fields(&answer), [], "{}", sample.file);
            let change = update_pod(&view, &cluster(), id, &answer).unwrap();
            let target = change.apps[id].target.as_ref().unwrap();
            assert_eq!((&target.spec, target.count), (&*goal.spec, goal.count), "{}", sample.file);
        }
        let embed = GroupEmbed { groups: true, apps: Some(Embed::default()), pods: true };
        let group = view.group_json(scheduler.now, &PathId::root(), embed).unwrap();
        assert_eq!(GROUP.unknown_fields(&group), []);
        let refusal = update_group(&view, &cluster(), None, &group).unwrap_err();
        let is_version = |detail: &Value| detail["path"] == "/version";
        assert!(refusal.body["details"].as_array().unwrap().iter().any(is_version), "{refusal:?}");
    }
    assert!(apps > 50, "{apps} apps");
}
