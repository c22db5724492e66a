//! Recognises CSV cells that a spreadsheet would run as formulas.

/// Characters that start a formula, with the full-width forms that East Asian locales accept.
const FORMULA_SIGNS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

/// Removes the apostrophe that CSV output adds.
pub(crate) fn unescape(cell: &str) -> &str {
    cell.strip_prefix('\'').filter(|rest| is_formula(rest)).unwrap_or(cell)
}

/// A negative number is not a formula: imported cells are strings, and must still add up. A formula with apostrophes
/// of its own counts, so that [`unescape`] removes only the added one.
pub(crate) fn is_formula(string: &str) -> bool {
    let string = string.trim_start_matches('\'');
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let is_number =
        string.strip_prefix('-').is_some_and(|number| number.splitn(2, ['.', ',']).all(is_digits));
    let visible = string.trim_start_matches(|first: char| first.is_whitespace() || first.is_control());
    string.starts_with(['\t', '\r']) || visible.starts_with(FORMULA_SIGNS) && !is_number
}
