//! What a broker and a function's row remember of a table's stream.
