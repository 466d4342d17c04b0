//! The recent sessions of users, such as shells, so that the many requests of one need no entries of their own.

use std::collections::VecDeque;

/// A session that is pushed out only gets more entries.
const MAX_SESSIONS: usize = 1000;

#[derive(Debug)]
struct Session {
    user: Option<String>,
    id: String,
}

/// Sessions, the most recently used one last.
#[derive(Debug, Default)]
pub(super) struct Sessions(VecDeque<Session>);

impl Sessions {
    pub(super) fn open(&mut self, user: Option<&str>, id: &str) {
        if self.0.len() == MAX_SESSIONS {
            self.0.pop_front();
        }
        self.0.push_back(Session { user: user.map(str::to_owned), id: id.to_owned() });
    }

    /// Returns whether the user has opened this session, and marks it as used.
    pub(super) fn touch(&mut self, user: Option<&str>, id: &str) -> bool {
        let index = self.0.iter().rposition(|session| session.id == id && session.user.as_deref() == user);
        let Some(session) = index.and_then(|index| self.0.remove(index)) else { return false };
        self.0.push_back(session);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_belong_to_their_user_and_stay_while_they_are_used() {
        let mut sessions = Sessions::default();
        sessions.open(Some("anna"), "busy");
        sessions.open(Some("anna"), "idle");
        for number in 0..MAX_SESSIONS {
            sessions.open(None, &number.to_string());
            assert!(sessions.touch(Some("anna"), "busy"));
        }
        assert!(!sessions.touch(Some("bob"), "busy") && !sessions.touch(Some("anna"), "idle"));
    }
}
