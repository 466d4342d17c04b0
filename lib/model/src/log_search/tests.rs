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
    let given = LogSearch { until: Some(5), context: Context { before: 6, after: 7 }, ..given };
    assert_eq!(parse(&given.query()).unwrap(), given);
    assert_eq!(parse("before=101").unwrap().context, Context { before: MAX_CONTEXT, after: 0 });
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

/// The result as grep prints it, with spaces for line ends.
fn with_context(log: &str, before: usize, after: usize, lines: usize) -> String {
    let search = LogSearch { context: Context { before, after }, lines, ..search("x") };
    let found = search.run(&file(log.replace(' ', "\n")), &|| false).unwrap();
    assert!(found.has_context && found.lines.iter().all(|line| line.is_context != line.text.contains('x')));
    let groups = found.lines.chunk_by(|_, line| line.is_adjacent);
    let text = |group: &[Match]| group.iter().map(|line| line.text.as_str()).collect::<Vec<_>>().join(" ");
    groups.map(text).collect::<Vec<_>>().join(" -- ")
}

#[test]
fn context_is_grouped_as_by_grep() {
    let log = "x0 1 2 3 x4 5 x6 7 8 9 10 x11";
    assert_eq!(with_context(log, 1, 1, 9), "x0 1 -- 3 x4 5 x6 7 -- 10 x11");
    assert_eq!(with_context(log, 0, 1, 9), "x0 1 -- x4 5 x6 7 -- x11");
    assert_eq!(with_context(log, 2, 0, 9), "x0 -- 2 3 x4 5 x6 -- 9 10 x11");
    assert_eq!(with_context(log, 2, 2, 9), log);
    // The limit counts matches, and the context of the oldest one ends before the next.
    assert_eq!(with_context(log, 1, 1, 1), "10 x11");
    assert_eq!(with_context(log, 3, 0, 2), "5 x6 -- 8 9 10 x11");
    assert_eq!(with_context("1 2", 1, 1, 9), "");
}

#[test]
fn long_lines_count_once_as_context() {
    let long = "y".repeat(3 * BLOCK_SIZE);
    let search = LogSearch { context: Context { before: 2, after: 2 }, ..search("x") };
    let log = file(format!("a\nb\n{long}\nx{long}\n{long}\nc\nd\n"));
    let lines = search.run(&log, &|| false).unwrap().lines;
    let contexts: Vec<bool> = lines.iter().map(|line| line.is_context).collect();
    assert_eq!(contexts, [true, true, false, true, true]);
    assert_eq!((lines[0].text.as_str(), lines[1].offset, lines[4].text.as_str()), ("b", 4, "c"));
}

#[test]
fn until_ends_the_range_at_the_first_later_mark() {
    let times = file("10 0 stdout\n20 0 stderr\n30 5 stdout\n40 9 stdout\n");
    let end = |until| {
        let limited = LogSearch { until, ..search("") }.ending_at_until(0, &times, &|| false).unwrap();
        limited.map(|search| search.range.end)
    };
    assert_eq!([5, 25, 30, 40].map(Some).map(end), [0, 5, 9, u64::MAX].map(Some));
    assert_eq!(end(None), None);
}

#[test]
fn output_that_rotation_has_removed_is_reported() {
    let log = Block { offset: 77, data: b"a\n".to_vec() };
    let removed = |start| LogSearch { range: start..99, ..search("x") }.run(&log, &|| false).unwrap().removed;
    assert_eq!([0, 70, 77, 90].map(removed), [77, 7, 0, 0]);
}
