//! What the answers to one race may be together, and what a read behind it may show.
//!
//! All contenders name the same condition, and whatever any of them leaves is different from what stood there and from what
//! the others leave. So exactly one can have its effect, and whoever was refused was refused for the sake of that one.

/// What stands under a key: the ETag of its object, with quotes; `None`: nothing, or a delete marker.
pub type State = Option<String>;

/// What a contender was told.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Told {
    /// It won: its request has had its effect.
    Won,
    /// It lost: its condition did not hold.
    Lost,
    /// It lost, since nothing stood there (404 to an `If-Match`).
    Missing,
    /// It was turned away for now, with the word that nothing was done (409, as S3 answers to requests that cross).
    Declined,
    /// It was told nothing, or an error that says nothing of the outcome.
    Nothing,
}

/// One contender.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Attempt {
    /// What it was told.
    pub told: Told,
    /// What it leaves, if it has its effect.
    pub leaves: State,
    /// What stands there now, in the words of the answer; `None`: it names nothing.
    pub named: State,
}

/// What came of a race.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outcome {
    /// Whose effect stands; `None`: that of none so far.
    pub winner: Option<usize>,
    /// Some of those who were told nothing may have their effect at any later time.
    pub is_open: bool,
}

/// What must not be.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Violation {
    /// Several were told that they won.
    #[error("{0} contenders were told that they won")]
    Winners(usize),
    /// One was told that it won with something that it did not send.
    #[error("the response to the winner names {0}, which is not the result of its write")]
    Named(String),
    /// Some lost, and nobody can have won.
    #[error("{0} contenders lost, and nobody won: a false 412")]
    Losers(usize),
    /// A read behind the race shows something else than what it left.
    #[error("a read after the race returned {read} instead of {wanted}")]
    Read {
        /// What was read.
        read: String,
        /// What the race left.
        wanted: String,
    },
    /// Some lost, and a read behind them shows what stood there before.
    #[error("{0} contenders lost, and a later read returned the previous value: a stale read, or a false 412")]
    Stale(usize),
    /// Some were told that nothing stands there, and at no time was that so.
    #[error("{0} contenders were told that the object does not exist, although it always existed")]
    Missing(usize),
}

/// A state in words.
#[must_use]
pub fn words(state: &State) -> String {
    state.as_ref().map_or_else(|| "nothing".to_owned(), |etag| format!("the object {etag}"))
}

/// Judges a race that began at `before`, by its answers and a read that began behind all of them.
///
/// # Errors
///
/// A [`Violation`], where no order of the requests explains what was told.
pub fn judge(before: &State, attempts: &[Attempt], read: &State) -> Result<Outcome, Violation> {
    let told = |told: Told| attempts.iter().enumerate().filter(move |(_, attempt)| attempt.told == told);
    let (won, missing) = (told(Told::Won).count(), told(Told::Missing).count());
    let lost = told(Told::Lost).count() + missing;
    if won > 1 {
        return Err(Violation::Winners(won));
    }
    if let Some((_, Attempt { named: Some(named), leaves, .. })) = told(Told::Won).next()
        && leaves.as_ref() != Some(named)
    {
        return Err(Violation::Named(named.clone()));
    }
    let untold: Vec<usize> = told(Told::Nothing).map(|(at, _)| at).collect();
    if won == 0 && untold.is_empty() && lost > 0 {
        return Err(Violation::Losers(lost));
    }
    // Whoever was told nothing may be refused later, or win later where nobody has. Where something stands now, a request
    // that asked for an empty place may still find one when that is deleted.
    let is_open = !untold.is_empty();
    let winner = match told(Told::Won).map(|(at, _)| at).next() {
        Some(winner) => Some(winner),
        None => untold.into_iter().find(|at| attempts[*at].leaves == *read && read != before),
    };
    let wanted = winner.map_or(before, |winner| &attempts[winner].leaves);
    if wanted != read {
        return Err(Violation::Read { read: words(read), wanted: words(wanted) });
    }
    if winner.is_none() && lost > 0 {
        return Err(Violation::Stale(lost));
    }
    // Who asks for an empty place is not told that it is empty, and who asks for an object misses it only once it is deleted.
    if missing > 0 && (before.is_none() || read.is_some()) {
        return Err(Violation::Missing(missing));
    }
    Ok(Outcome { winner, is_open })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn at(told: Told, leaves: &str) -> Attempt {
        Attempt { told, leaves: state(leaves), named: None }
    }

    fn state(text: &str) -> State {
        (text != "-").then(|| text.to_owned())
    }

    #[test]
    fn one_wins_and_the_others_lose() {
        let race = [at(Told::Lost, "a"), at(Told::Won, "b"), at(Told::Declined, "c"), at(Told::Lost, "-")];
        let outcome = Outcome { winner: Some(1), is_open: false };
        assert_eq!(judge(&state("x"), &race, &state("b")), Ok(outcome.clone()));
        assert_eq!(judge(&state("-"), &race, &state("b")), Ok(outcome));
        let read = |text: &str| judge(&state("x"), &race, &state(text)).unwrap_err();
        assert!(matches!(read("x"), Violation::Read { .. }), "a stale read");
        assert!(matches!(read("a"), Violation::Read { .. }), "a loser's effect");
        assert!(matches!(read("c"), Violation::Read { .. }), "the effect of one who was turned away");
        let named = |named: &str| [Attempt { named: state(named), ..at(Told::Won, "a") }, at(Told::Lost, "b")];
        assert!(judge(&None, &named("a"), &state("a")).is_ok());
        assert_eq!(judge(&None, &named("b"), &state("a")), Err(Violation::Named("b".to_owned())));
    }

    #[test]
    fn nothing_stands_there_only_once_it_is_deleted() {
        let race = [at(Told::Won, "-"), at(Told::Lost, "b"), at(Told::Missing, "c")];
        assert_eq!(judge(&state("x"), &race, &None).unwrap().winner, Some(0));
        let race = [at(Told::Won, "a"), at(Told::Missing, "b")];
        assert_eq!(judge(&state("x"), &race, &state("a")), Err(Violation::Missing(1)));
        assert_eq!(judge(&None, &race, &state("a")), Err(Violation::Missing(1)), "it asked for an empty place");
        let race = [at(Told::Missing, "a"), at(Told::Missing, "-")];
        assert_eq!(judge(&state("x"), &race, &None), Err(Violation::Losers(2)));
        let race = [at(Told::Missing, "a"), at(Told::Nothing, "-")];
        assert_eq!(judge(&state("x"), &race, &None).unwrap().winner, Some(1));
        assert_eq!(judge(&state("x"), &race, &state("x")), Err(Violation::Stale(1)));
    }

    #[test]
    fn two_winners_and_no_winner_are_noticed() {
        let race = [at(Told::Won, "a"), at(Told::Won, "b"), at(Told::Nothing, "c")];
        assert_eq!(judge(&None, &race, &state("b")), Err(Violation::Winners(2)));
        let race = [at(Told::Lost, "a"), at(Told::Lost, "b"), at(Told::Declined, "c")];
        assert_eq!(judge(&None, &race, &None), Err(Violation::Losers(2)));
        let race = [at(Told::Declined, "a"), at(Told::Declined, "b")];
        assert_eq!(judge(&None, &race, &None), Ok(Outcome { winner: None, is_open: false }));
    }

    #[test]
    fn who_was_told_nothing_may_have_won_and_a_read_tells() {
        let race = [at(Told::Nothing, "a"), at(Told::Lost, "b"), at(Told::Nothing, "c")];
        assert_eq!(judge(&None, &race, &state("c")), Ok(Outcome { winner: Some(2), is_open: true }));
        assert_eq!(judge(&None, &race, &None), Err(Violation::Stale(1)), "somebody lost, so somebody has won");
        assert!(matches!(judge(&None, &race, &state("b")), Err(Violation::Read { .. })), "a loser's effect");
        let race = [at(Told::Nothing, "a"), at(Told::Declined, "b")];
        assert_eq!(judge(&state("x"), &race, &state("x")), Ok(Outcome { winner: None, is_open: true }));
        let race = [at(Told::Nothing, "a"), at(Told::Won, "b")];
        assert_eq!(judge(&None, &race, &state("b")), Ok(Outcome { winner: Some(1), is_open: true }));
        assert!(judge(&None, &race, &state("a")).is_err(), "two had their effect");
    }
}
