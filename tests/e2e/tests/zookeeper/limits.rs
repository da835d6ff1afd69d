//! The limits that a client can meet, and their settings.
