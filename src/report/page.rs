//! The frame of an HTML report: one file that needs no network.
//!
//! `maud` escapes all text, and a content security policy in the page forbids every request.

use maud::{DOCTYPE, Markup, PreEscaped, html};

use crate::Conclusion;

const STYLE: &str = include_str!("page.css");
/// Forbids the page to load anything.
const POLICY: &str =
    "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; base-uri 'none'";

pub struct Page<'a> {
    pub conclusion: Conclusion,
    /// The kind of report, such as `scenarios`. The title shows it after the name of the product.
    pub subject: &'a str,
    /// The heading and the most important facts.
    pub header: Markup,
    pub main: Markup,
    /// A footer, a script, or nothing.
    pub end: Markup,
}

impl Page<'_> {
    /// The whole HTML document.
    pub fn render(&self) -> String {
        let page = html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta http-equiv="Content-Security-Policy" content=(POLICY);
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    meta name="color-scheme" content="light dark";
                    title { (self.conclusion.uppercase_name()) " · chronik-dev " (self.subject) }
                    style { (PreEscaped(STYLE)) }
                }
                body {
                    header.top {
                        p.product { "chronik-dev " (self.subject) }
                        (self.header)
                    }
                    main { (self.main) }
                    (self.end)
                }
            }
        };
        // HTML does not allow control characters.
        page.into_string().replace(
            |letter: char| letter.is_control() && !matches!(letter, '\n' | '\t'),
            "",
        )
    }
}

/// A result as a symbol, a word and a color.
pub fn badge(conclusion: Conclusion) -> Markup {
    html! {
        span class=(format!("badge {}", conclusion.name())) {
            span aria-hidden="true" { (conclusion.symbol()) } " " (conclusion.uppercase_name())
        }
    }
}
