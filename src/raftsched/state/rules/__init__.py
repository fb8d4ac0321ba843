"""Rules that several commands share. They change the store through the context and import no command."""
