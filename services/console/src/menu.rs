//! The menu, and the tabs of its entries. The entries don't depend on the user's roles, which error pages may not know.

use crate::frame::{Frame, NavItem};

/// A page's item, name and path.
type Tab = (NavItem, &'static str, &'static str);

/// Each entry leads to its first tab.
const ENTRIES: [(&str, &[Tab]); 7] = [
    (
        "Cluster",
        &[
            (NavItem::Cluster, "Overview", "/ui/cluster"),
            (NavItem::Agents, "Agents", "/ui/agents"),
            (NavItem::Networks, "Networks", "/ui/networks"),
            (NavItem::Frameworks, "Frameworks", "/ui/frameworks"),
            (NavItem::Roles, "Resource roles", "/ui/roles"),
        ],
    ),
    ("Stacks", &[(NavItem::Stacks, "Stacks", "/ui/stacks")]),
    ("Apps", &[(NavItem::Apps, "Apps", "/ui/apps")]),
    ("Jobs", &[(NavItem::Jobs, "Jobs", "/ui/jobs")]),
    ("Storage", &[(NavItem::Volumes, "Volumes", "/ui/volumes"), (NavItem::Images, "Images", "/ui/images")]),
    ("Secrets", &[(NavItem::Secrets, "Secrets", "/ui/secrets")]),
    (
        "Access",
        &[
            (NavItem::Users, "Users", "/ui/users"),
            (NavItem::Teams, "Teams", "/ui/teams"),
            (NavItem::Tokens, "Tokens", "/ui/tokens"),
            (NavItem::Audit, "Audit log", "/ui/audit"),
        ],
    ),
];

pub struct MenuLink {
    pub item: NavItem,
    pub text: &'static str,
    pub href: &'static str,
    pub is_current: bool,
}

impl Frame {
    fn has_page(&self, item: NavItem) -> bool {
        match item {
            NavItem::Stacks | NavItem::Apps => self.has_apps,
            NavItem::Jobs => self.has_jobs,
            NavItem::Images => self.has_images,
            NavItem::Tokens => !self.name.is_empty(),
            NavItem::Frameworks | NavItem::Roles => self.has_mesos_pages,
            NavItem::Audit => self.has_audit_log,
            _ => true,
        }
    }

    fn is_among(&self, tabs: &[Tab]) -> bool {
        tabs.iter().any(|(item, ..)| *item == self.nav_item)
    }

    pub fn menu(&self) -> Vec<MenuLink> {
        let links = ENTRIES.into_iter().map(|(text, tabs)| {
            let (item, _, href) = tabs[0];
            MenuLink { item, text, href, is_current: self.is_among(tabs) }
        });
        links.filter(|link| self.has_page(link.item)).collect()
    }

    /// The pages of the current entry.
    pub fn tabs(&self) -> Vec<MenuLink> {
        let tabs = ENTRIES.into_iter().filter(|(_, tabs)| self.is_among(tabs)).flat_map(|(_, tabs)| tabs);
        let links =
            tabs.map(|&(item, text, href)| MenuLink { item, text, href, is_current: item == self.nav_item });
        links.filter(|link| self.has_page(link.item)).collect()
    }
}
