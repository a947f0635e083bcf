-- The state of all three example ledgers.
PRAGMA journal_mode = WAL;
CREATE TABLE IF NOT EXISTS accounts (name TEXT PRIMARY KEY, key TEXT NOT NULL, balance INTEGER NOT NULL);
CREATE TABLE IF NOT EXISTS payments (signer TEXT, id TEXT, outcome TEXT NOT NULL, PRIMARY KEY (signer, id));
CREATE TABLE IF NOT EXISTS reader AS SELECT 'start' AS position;
