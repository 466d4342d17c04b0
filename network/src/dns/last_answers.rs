//! The last answers of the cluster's servers, which containers get while none responds (serve-stale, RFC 8767).

use std::collections::HashMap;

use hickory_proto::op::{Message, Query};

/// Answers in each of the two generations.
const MAX_ANSWERS: usize = 2048;
/// The size in bytes that every client accepts over UDP.
const MAX_SIZE: usize = 512;
/// In seconds.
const STALE_TTL: u32 = 5;

#[derive(Default)]
pub(super) struct LastAnswers {
    recent: HashMap<Query, Vec<u8>>,
    older: HashMap<Query, Vec<u8>>,
}

impl LastAnswers {
    /// Remembers the response to a query with one question. A full `recent` generation replaces the `older` one.
    pub(super) fn insert(&mut self, query: &Message, response: &[u8]) {
        let [question] = query.queries.as_slice() else { return };
        if self.recent.len() >= MAX_ANSWERS {
            self.older = std::mem::take(&mut self.recent);
        }
        // An oversized response is stored as an empty entry, which hides an outdated one in `older`.
        self.recent.insert(
            question.clone(),
            if response.len() <= MAX_SIZE { response.to_vec() } else { Vec::new() },
        );
    }

    /// The last response to the same question, adapted to this query and with a short TTL.
    pub(super) fn answer(&self, query: &Message) -> Option<Vec<u8>> {
        let [question] = query.queries.as_slice() else { return None };
        let mut response =
            Message::from_vec(self.recent.get(question).or_else(|| self.older.get(question))?).ok()?;
        response.metadata.id = query.metadata.id;
        response.queries.clone_from(&query.queries);
        response.edns = None;
        for record in response.answers.iter_mut().chain(&mut response.authorities) {
            record.ttl = record.ttl.min(STALE_TTL);
        }
        response.to_vec().ok()
    }
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::{MessageType, OpCode};
    use hickory_proto::rr::{Name, RData, Record, RecordType, rdata};

    use super::*;

    #[test]
    fn a_stale_answer_fits_the_new_query() {
        let query = |id, name: &str| {
            let mut query = Message::new(id, MessageType::Query, OpCode::Query);
            query.add_query(Query::query(Name::from_ascii(name).unwrap(), RecordType::A));
            query
        };
        let mut response = Message::response(1, OpCode::Query);
        let address = RData::A(rdata::A::new(10, 0, 0, 7));
        response.add_answer(Record::from_rdata(Name::from_ascii("db.mesos.").unwrap(), 60, address));
        let mut last = LastAnswers::default();
        last.insert(&query(1, "db.mesos."), &response.to_vec().unwrap());
        let stale = Message::from_vec(&last.answer(&query(2, "DB.mesos.")).unwrap()).unwrap();
        assert_eq!((stale.metadata.id, stale.answers[0].ttl), (2, STALE_TTL));
        assert_eq!(last.answer(&query(3, "web.mesos.")), None);
    }
}
