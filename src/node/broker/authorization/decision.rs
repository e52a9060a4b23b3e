//! What a rule decides about a request.

use kafka_protocol::messages::ResponseKind;

pub(crate) enum Decision<R> {
    /// The handler gets what is left of the request.
    Allow(Amendment<R>),
    /// No handler runs.
    Refuse(R),
}

type Change<R> = Box<dyn FnOnce(&mut R) + Send>;

/// The changes to the response of a handler.
pub(crate) struct Amendment<R>(Vec<Change<R>>);

impl<R> Amendment<R> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn apply(self, mut response: R) -> R {
        for change in self.0 {
            change(&mut response);
        }
        response
    }
}

impl<R> Decision<R> {
    pub(crate) fn allow() -> Self {
        Self::Allow(Amendment(Vec::new()))
    }
}

impl<R: Default + 'static> Decision<R> {
    /// For a request of which the parts `allowed` are left. `errors` are the results of the other parts, and `results`
    /// returns their list in the response.
    pub(super) fn partial<T, E: Send + 'static>(
        allowed: &[T],
        errors: Vec<E>,
        results: fn(&mut R) -> &mut Vec<E>,
    ) -> Self {
        if errors.is_empty() {
            return Self::allow();
        }
        if allowed.is_empty() {
            let mut response = R::default();
            *results(&mut response) = errors;
            return Self::Refuse(response);
        }
        Self::allow().amend(move |response| results(response).extend(errors))
    }

    /// Adds a change to the response of the handler, if that runs.
    pub(super) fn amend(mut self, change: impl FnOnce(&mut R) + Send + 'static) -> Self {
        if let Self::Allow(Amendment(changes)) = &mut self {
            changes.push(Box::new(change));
        }
        self
    }

    /// The same decision for the enum of all responses. `narrow` finds this API's response in it.
    pub(super) fn widen(
        self,
        narrow: fn(&mut ResponseKind) -> Option<&mut R>,
    ) -> Decision<ResponseKind>
    where
        R: Into<ResponseKind>,
    {
        match self {
            Self::Refuse(response) => Decision::Refuse(response.into()),
            Self::Allow(amendment) => {
                let change = move |response: &mut ResponseKind| {
                    let response =
                        narrow(response).expect("a handler responds in the API of its request");
                    *response = amendment.apply(std::mem::take(response));
                };
                Decision::Allow(Amendment(vec![Box::new(change)]))
            }
        }
    }
}

/// Removes the parts of a request for which `error_of` returns an error code. Returns their results, in the order of the
/// request.
pub(super) fn take_failed<T, E>(
    parts: &mut Vec<T>,
    error_of: impl Fn(&T) -> Option<i16>,
    result_of: impl Fn(&T, i16) -> E,
) -> Vec<E> {
    let mut results = Vec::new();
    parts.retain(|part| {
        let error = error_of(part);
        results.extend(error.map(|code| result_of(part, code)));
        error.is_none()
    });
    results
}
