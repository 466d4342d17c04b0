//! Makes new inputs by changing existing ones randomly.

use model::random::SeededRng;

/// Byte values that often trigger bugs in sizes and numbers.
const BYTES: [u8; 8] = [0x00, 0x01, 0x7f, 0x80, 0xff, b'"', b'\n', b'/'];
const NUMBERS: [&[u8]; 6] = [b"0", b"-1", b"1e999", b"4294967296", b"18446744073709551615", b"0.0000001"];
/// Maximum number of changes to one input.
const MAX_CHANGES: u64 = 6;
/// Maximum number of bytes that one change copies or removes.
const MAX_PIECE: usize = 64;

/// A random seed with some random changes, at most `max_length` bytes long.
pub fn mutate_seed(random: &mut SeededRng, seeds: &[Vec<u8>], max_length: usize) -> Vec<u8> {
    let mut input = seeds[below(random, seeds.len())].clone();
    for _ in 0..=random.below(MAX_CHANGES) {
        let other = &seeds[below(random, seeds.len())];
        change(random, &mut input, other);
    }
    input.truncate(max_length);
    input
}

fn below(random: &mut SeededRng, bound: usize) -> usize {
    usize::try_from(random.below(bound as u64)).unwrap_or(0)
}

/// A random range of an input.
fn piece(random: &mut SeededRng, of: &[u8]) -> std::ops::Range<usize> {
    let start = below(random, of.len() + 1);
    start..(start + below(random, MAX_PIECE + 1)).min(of.len())
}

fn change(random: &mut SeededRng, input: &mut Vec<u8>, other: &[u8]) {
    let at = below(random, input.len() + 1);
    let range = piece(random, input);
    match random.below(8) {
        0 => {
            if let Some(byte) = input.get_mut(at) {
                *byte ^= 1 << random.below(8);
            }
        }
        1 => input.insert(at, BYTES[below(random, BYTES.len())]),
        2 => drop(input.splice(range, [])),
        // Copies a part of the input to another place in it.
        3 => {
            let again = input[range].to_vec();
            input.splice(at..at, again);
        }
        4 => {
            let piece = other[piece(random, other)].to_vec();
            input.splice(range, piece);
        }
        // Joins the beginning of one input with the end of another.
        5 => {
            input.truncate(at);
            input.extend_from_slice(&other[below(random, other.len() + 1)..]);
        }
        6 => {
            if let Some(byte) = input.get_mut(at) {
                *byte = BYTES[below(random, BYTES.len())];
            }
        }
        _ => number(random, input, at),
    }
}

/// Replaces the next number by another one.
fn number(random: &mut SeededRng, input: &mut Vec<u8>, from: usize) {
    let Some(start) = input[from..].iter().position(u8::is_ascii_digit).map(|skipped| from + skipped) else {
        return;
    };
    let digits = input[start..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    input.splice(start..start + digits, NUMBERS[below(random, NUMBERS.len())].iter().copied());
}
