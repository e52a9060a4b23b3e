//! Colors for stdout and stderr. Meaning never depends on color alone.

use console::{Style as Paint, Term};

use crate::cli::output::environment;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum ColorChoice {
    /// On a terminal, unless NO_COLOR is set
    #[default]
    Auto,
    /// Always
    Always,
    /// Never
    Never,
}

/// The meaning of a text, which determines its color. The text also expresses the meaning by a
/// word or a symbol, for output without color.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tone {
    /// Success.
    Good,
    /// In progress, or information.
    Notice,
    /// A warning, or a temporary state.
    Doubt,
    /// A failure.
    Bad,
    /// Less important.
    Quiet,
    /// No emphasis.
    Plain,
}

/// The text style of stdout or stderr.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Style {
    colored: bool,
    live: bool,
    /// Width of the terminal, if known.
    columns: Option<u16>,
}

impl Style {
    /// Returns the output style for pipes and files. It uses no color, and does not update printed lines in place.
    pub(crate) fn plain() -> Self {
        Self {
            colored: false,
            live: false,
            columns: None,
        }
    }

    /// A style for tests that prints in color. Live terminal updates, such as progress lines, are off.
    #[cfg(test)]
    pub(crate) fn colored() -> Self {
        Self {
            colored: true,
            live: false,
            columns: None,
        }
    }

    /// The style of a terminal without color.
    #[cfg(test)]
    pub(crate) fn on_a_terminal() -> Self {
        Self {
            colored: false,
            live: true,
            columns: None,
        }
    }

    /// The style of a terminal that is `columns` wide, without color.
    #[cfg(test)]
    pub(crate) fn on_a_terminal_of(columns: u16) -> Self {
        Self {
            columns: Some(columns),
            ..Self::on_a_terminal()
        }
    }

    /// Chooses the output style for `stream`. If `choice` is `Auto`, environment variables such as `NO_COLOR` decide
    /// whether to use color. Without them, color is used only on a terminal.
    pub(crate) fn for_stream(choice: ColorChoice, stream: &Term) -> Self {
        let terminal = stream.is_term();
        let choice = match choice {
            ColorChoice::Auto => environment::color(),
            given => given,
        };
        Self {
            colored: match choice {
                ColorChoice::Auto => terminal,
                ColorChoice::Always => true,
                ColorChoice::Never => false,
            },
            live: terminal && !environment::is_dumb_terminal(),
            columns: stream.size_checked().map(|(_, columns)| columns),
        }
    }

    /// Whether lines can be redrawn: the stream is a terminal that supports control codes.
    pub(crate) fn can_redraw(self) -> bool {
        self.live
    }

    /// Width of the terminal; `None` if there is no terminal, or if its width is unknown.
    pub(crate) fn columns(self) -> Option<u16> {
        self.columns
    }

    pub(crate) fn is_colored(self) -> bool {
        self.colored
    }

    /// Returns `text` in the color for `tone`, or unchanged if color is off.
    pub(crate) fn tone(self, (tone, text): (Tone, &str)) -> String {
        match tone {
            Tone::Good => self.green(text),
            Tone::Notice => self.cyan(text),
            Tone::Doubt => self.yellow(text),
            Tone::Bad => self.red(text),
            Tone::Quiet => self.dim(text),
            Tone::Plain => text.to_owned(),
        }
    }

    pub(crate) fn red(self, text: &str) -> String {
        self.paint(text, Paint::new().red().bold())
    }

    pub(crate) fn yellow(self, text: &str) -> String {
        self.paint(text, Paint::new().yellow())
    }

    pub(crate) fn green(self, text: &str) -> String {
        self.paint(text, Paint::new().green())
    }

    pub(crate) fn cyan(self, text: &str) -> String {
        self.paint(text, Paint::new().cyan())
    }

    pub(crate) fn blue(self, text: &str) -> String {
        self.paint(text, Paint::new().blue())
    }

    pub(crate) fn magenta(self, text: &str) -> String {
        self.paint(text, Paint::new().magenta().bold())
    }

    pub(crate) fn bold(self, text: &str) -> String {
        self.paint(text, Paint::new().bold())
    }

    pub(crate) fn dim(self, text: &str) -> String {
        self.paint(text, Paint::new().dim())
    }

    /// Returns `text` highlighted as a search match: bold, or between « and » if color is off.
    pub(crate) fn highlight(self, text: &str) -> String {
        if self.colored {
            self.bold(text)
        } else {
            format!("«{text}»")
        }
    }

    fn paint(self, text: &str, paint: Paint) -> String {
        paint.force_styling(self.colored).apply_to(text).to_string()
    }
}
