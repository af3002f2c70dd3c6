//! The `?` parameters of JDBC statements.

/// Replaces the parameters by PostgreSQL's `$1`, `$2` and so on, and returns their number. Quoted
/// text and comments contain no parameters, and `??` is a literal question mark.
pub(super) fn numbered(sql: &str) -> (String, usize) {
    const OPAQUE: [(&str, &str); 5] =
        [("'", "'"), ("\"", "\""), ("`", "`"), ("--", "\n"), ("/*", "*/")];
    let (mut out, mut count, mut rest) = (String::new(), 0, sql);
    while let Some(next) = rest.chars().next() {
        let mut length = next.len_utf8();
        if let Some((open, close)) = OPAQUE.iter().find(|(open, _)| rest.starts_with(open)) {
            let end = rest[open.len()..].find(close);
            length = end.map_or(rest.len(), |end| open.len() + end + close.len());
            out.push_str(&rest[..length]);
        } else if rest.starts_with("??") {
            length = 2;
            out.push('?');
        } else if next == '?' {
            count += 1;
            out.push_str(&format!("${count}"));
        } else {
            out.push(next);
        }
        rest = &rest[length..];
    }
    (out, count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unquoted_question_marks_are_parameters() {
        let (sql, count) = numbered("a=? AND \"b?\"='it''s?' /* ? */ AND c ?? é=? -- ?");
        assert_eq!(sql, "a=$1 AND \"b?\"='it''s?' /* ? */ AND c ? é=$2 -- ?");
        assert_eq!(count, 2);
    }
}
