//! Golden vector tests.
//!
//! Every vector of a supported kind must decode and re-encode to the same bytes. If its fields
//! describe the value completely, a value built from the fields must also encode to those bytes. If
//! they describe it partially, they are compared with the decoded value.
#![allow(clippy::unwrap_used, reason = "the vectors are part of the test")]

use crate::common;

mod build;
mod compare;
mod headers;
mod messages;
mod parse;

use common::{Vector, hex, recode, vectors};

/// The results accumulated over all vectors.
#[derive(Default)]
struct Summary {
    decoded: usize,
    reencoded: usize,
    built: usize,
    compared: usize,
    out_of_scope: Vec<String>,
    not_built: Vec<String>,
    failures: Vec<String>,
}

#[test]
fn vectors_decode_compare_and_encode() {
    let mut summary = Summary::default();
    let vectors = vectors();
    for v in &vectors {
        check(v, &mut summary);
    }
    println!(
        "{} vectors: {} decoded, {} re-encoded, {} built from their fields, {} compared field by \
         field, {} of unsupported kinds",
        vectors.len(),
        summary.decoded,
        summary.reencoded,
        summary.built,
        summary.compared,
        summary.out_of_scope.len(),
    );
    println!("unsupported: {}", summary.out_of_scope.join(", "));
    println!("not built (incomplete fields): {}", summary.not_built.join(", "));
    assert!(summary.failures.is_empty(), "\n{}", summary.failures.join("\n"));
    // Exact counts ensure that no vector is skipped silently.
    let counts = (summary.decoded, summary.reencoded, summary.built, summary.compared);
    assert_eq!((vectors.len(), counts), (432, (420, 420, 310, 219)));
}

fn check(v: &Vector, summary: &mut Summary) {
    let decoded = match recode(&v.kind, &v.bytes) {
        None => {
            summary.out_of_scope.push(format!("{} ({})", v.name, v.kind));
            return;
        }
        Some(Err(e)) => {
            summary.failures.push(format!("{}: {e}", v.name));
            return;
        }
        Some(Ok(decoded)) => decoded,
    };
    summary.decoded += 1;
    if decoded.bytes == v.bytes {
        summary.reencoded += 1;
    } else {
        let (bytes, reencoded) = (hex(&v.bytes), hex(&decoded.bytes));
        summary.failures.push(format!("{}: {bytes} became {reencoded}", v.name));
    }
    match build::build_value(v) {
        None => summary.not_built.push(v.name.clone()),
        Some(built) if built.bytes != v.bytes => {
            let (bytes, built_hex) = (hex(&v.bytes), hex(&built.bytes));
            summary.failures.push(format!("{}: built {built_hex} for {bytes}", v.name));
        }
        // Compare the `Debug` output, because address equality ignores some fields.
        Some(built) if built.value != decoded.value => {
            let (built, decoded) = (built.value, decoded.value);
            summary.failures.push(format!("{}: decoded {decoded}, built {built}", v.name));
        }
        Some(_) => summary.built += 1,
    }
    match compare::fields(v) {
        Some(Ok(())) => summary.compared += 1,
        Some(Err(difference)) => summary.failures.push(format!("{}: {difference}", v.name)),
        None => {}
    }
}
