//! The report of a failed test whose cluster cannot be checked.

use maud::html;

use crate::{Conclusion, Page};

/// An HTML report that has no verdict, and shows `text` as it is.
pub fn text_page(text: &str) -> String {
    let page = Page {
        conclusion: Conclusion::Unknown,
        subject: "evidence",
        header: html! { h1 { "The cluster during the test" } },
        main: html! { section.scenario { div.scroll { pre { (text) } } } },
        end: html! {},
    };
    page.render()
}
