"""The first year of an ordinary team: growth, an upgrade and failures, under clients that never stop."""
