//! Tests of the search on files in memory.

use super::*;

fn file(data: impl Into<Vec<u8>>) -> Block {
    Block { offset: 0, data: data.into() }
}

fn search(text: &str) -> LogSearch {
    LogSearch { pattern: Pattern::new(text).unwrap(), ..LogSearch::default() }
}

fn texts(search: &LogSearch, file: &Block) -> Vec<String> {
    search.run(file, &|| false).unwrap().lines.into_iter().map(|line| line.text).collect()
}

#[test]
fn patterns_match_the_visible_text_in_any_case() {
    for (text, line, matches) in [
        ("error: disk", &b"\x1b[1;31mERROR\x1b[0m: \x1b[38:5:3mdi\x1b(B\x1b[msk\r\n"[..], true),
        ("a link.", b"a \x1b]8;;http://x\x1b\\link\x1b]8;;\x07.", true),
        ("größe σοφός", "GRÖßE \u{9b}1mΣΟΦΌΣ".as_bytes(), true),
        ("b\tc d", b"\xff\xfea\0b\tc\rd\xc3", true),
        ("[a.*]", b"x [A.*] y", true),
        ("", b"", true),
        ("a.*", b"abc", false),
        ("31m", b"\x1b[31mred", false),
        ("http", b"\x1b]8;;http://x\x07link", false),
        ("end ", b"end\r\n", false),
    ] {
        assert_eq!(Pattern::new(text).unwrap().matches(line), matches, "{text}");
        assert_eq!(texts(&search(text), &file([line, b"\n"].concat())).len(), usize::from(matches), "{text}");
    }
}

#[test]
fn requests_are_validated_and_capped() {
    let parse = |query: &str| LogSearch::parse(&Query::parse(query));
    let given = LogSearch { range: 3..9, lines: 1, line_length: 2, bytes: 4, ..search("a&b=+ ü%") };
    assert_eq!(parse(&given.query()).unwrap(), given);
    assert_eq!(parse("lines=999999&line_length=999999&bytes=99999999999").unwrap(), LogSearch::default());
    for invalid in ["lines=-1", "end=x", "text=a%0Ab", "text=%1b", &format!("text={}", "x".repeat(201))] {
        assert!(parse(invalid).is_err(), "{invalid}");
    }
}

#[test]
fn continued_searches_return_each_line_once_whatever_limit_stops_them() {
    let all: Vec<String> = (0..9000).map(|n| format!("{n} {}", "x".repeat(n % 200))).collect();
    let log = Block { offset: 77, data: all.join("\n").into() };
    for (limit, mut search) in [
        (Limit::Lines, LogSearch { lines: 500, ..search("7 X") }),
        (Limit::Bytes, LogSearch { bytes: 0, ..search("7 X") }),
        (Limit::Time, search("7 X")),
    ] {
        let mut found = Vec::new();
        loop {
            let page = search.run(&log, &|| limit == Limit::Time).unwrap();
            found.splice(..0, page.lines.into_iter().map(|line| line.text));
            let Some(stop) = page.stop else { break };
            assert_eq!(stop.limit, limit);
            search.range.end = stop.offset;
        }
        assert!(search.range.end < log.end(), "{limit:?}");
        assert!(found.iter().eq(all.iter().filter(|line| line.contains("7 x"))), "{limit:?}");
    }
    assert_eq!(texts(&LogSearch { range: 2..6, ..search("") }, &file("a\nb\nc\nd\n")), ["b", "c"]);
    assert_eq!(LogSearch { lines: 2, ..search("") }.run(&file("a\nb\n"), &|| true).unwrap().stop, None);
}

#[test]
fn long_lines_match_once_and_are_cut_around_the_match() {
    let short = LogSearch { line_length: 16, ..search("needle") };
    // Each split of the match between two blocks.
    for after in BLOCK_SIZE - 14..BLOCK_SIZE + 2 {
        let line = format!("{}nee\x1b[1mdle{}", "İ".repeat(BLOCK_SIZE), "y".repeat(after));
        let found = texts(&short, &file(format!("needle\n{line}\n")));
        assert!(
            matches!(&found[..], [_, long] if long.contains("needleyyy") && long.len() < 24),
            "{found:?}"
        );
    }
    assert_eq!(texts(&short, &file("İ".repeat(99) + "needle")), ["…İneedle"]);
    let log = file(format!("a\n{}\nb\n", "needle ".repeat(BLOCK_SIZE)));
    let offsets = |search: &LogSearch| -> Vec<u64> {
        search.run(&log, &|| false).unwrap().lines.iter().map(|line| line.offset).collect()
    };
    assert_eq!(offsets(&short), [2]);
    assert_eq!(offsets(&search("")), [0, 2, log.end() - 2]);
    assert_eq!(texts(&short, &file("a needle in a haystack")), ["a needle in a ha…"]);
}

#[test]
fn the_size_of_a_result_is_bounded() {
    let log = file(format!("{}\n", "x".repeat(MAX_LINE_LENGTH)).repeat(300));
    let found = search("").run(&log, &|| false).unwrap();
    assert_eq!((found.lines.len(), found.stop.unwrap().limit), (256, Limit::Lines));
}

#[test]
fn lines_get_the_time_of_their_own_files_mark() {
    let mut found = search("").run(&file("a\nb\nc\nd\n"), &|| false).unwrap();
    let times = file("10 2 stdout\n20 0 stderr\ndamaged\n30 5 stdout\n40 6 stdout");
    search("").add_times(&mut found, 0, &times, &|| false).unwrap();
    let times: Vec<_> = found.lines.iter().map(|line| line.millis.zip(line.order)).collect();
    assert_eq!(times, [None, Some((10, 0)), Some((10, 0)), Some((30, 32))]);
}
