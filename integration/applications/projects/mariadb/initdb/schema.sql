-- Stands for the import of a dump, which takes longer than the health check allows.
DO SLEEP(8);
CREATE TABLE notes (name VARCHAR(64) PRIMARY KEY, value TEXT);
