//! `/state`: the complete state on one page.

use security::access::Action;
use serving::legacy_json::Object;

use super::{frameworks, slaves};
use crate::api::index::Index;
use crate::server_info::ServerInfo;
use crate::view::ClientView;

pub fn write(o: &mut Object<'_>, about: &ServerInfo, view: &ClientView<'_>) {
    o.version();
    o.number("start_time", about.started.wall.as_secs_f64());
    o.number("elected_time", view.elected.wall.as_secs_f64());
    o.text("id", about.id.as_str());
    o.text("pid", &about.pid());
    o.text("hostname", &about.hostname);
    o.texts("capabilities", ["AGENT_UPDATE", "AGENT_DRAINING", "QUOTA_V2"]);

    let active = view.agents.values().filter(|agent| agent.is_active()).count();
    o.value("activated_slaves", active);
    o.value("deactivated_slaves", view.agents.len() - active);
    o.value("unreachable_slaves", view.unreachable.len());
    o.message_if("domain", about.config.settings.domain.as_ref());

    o.text("leader", &about.pid());
    o.object("leader_info", |o| {
        o.text("id", about.id.as_str());
        o.text("pid", &about.pid());
        o.value("port", about.port);
        o.text("hostname", &about.hostname);
        o.message_if("domain", about.config.settings.domain.as_ref());
    });

    if view.may(Action::ViewFlags) {
        o.text_if("cluster", about.config.cluster.as_deref());
        let log = about.config.external_log_file.as_ref().map(|file| file.to_string_lossy());
        o.text_if("external_log_file", log.as_deref());
        o.flags(&about.config.flags);
    }

    o.objects("slaves", view.agents.values(), |o, agent| slaves::slave(o, agent, view.whole_agent(agent)));
    slaves::recovered(o, view, None);
    frameworks::write_lists(o, view, &Index::of(view), None);
    o.texts::<&str>("orphan_tasks", []);
    o.texts::<&str>("unregistered_frameworks", []);
}
