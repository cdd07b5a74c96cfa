package table

import (
	"fmt"
	"strings"
)

// This file writes the SQL that errors advise. Each script follows the words "this SQL: ", is one line, and ends with a
// semicolon.

const grant = "GRANT SELECT, INSERT, UPDATE, DELETE ON "

// Remedies are the scripts that free rows which wait for their home.
type Remedies struct {
	// Database names where to run them.
	Database string
	// ForgetHome lets the next relay choose the destination's home. ForgetHomes does that for all destinations.
	ForgetHome, ForgetHomes string
	// Detach deletes all that a copy shares with its original. The homes go last, so that running relays wait until then.
	Detach string
}

// Remedies returns the scripts for the table's destination.
func (t *Table) Remedies() Remedies {
	const forgetHomes = "DELETE FROM latchkey_outbox_home"
	return Remedies{
		Database:    t.session.database.String,
		ForgetHome:  script(forgetHomes + " WHERE destination = " + quote(t.destination, "'")), // it has no backslash
		ForgetHomes: script(forgetHomes),
		Detach:      script("DELETE FROM latchkey_outbox", "DELETE FROM latchkey_outbox_source", forgetHomes),
	}
}

// adviseSchema also advises the grants: a new table needs them, and MySQL hides from a user whether a table exists.
func (t *Table) adviseSchema(err error, schema []string) error {
	var statements []string
	for _, statement := range schema {
		oneLine := strings.Join(strings.Fields(statement), " ")
		statements = append(statements, strings.TrimSuffix(oneLine, ";"))
	}
	return fmt.Errorf("%w. If the tables in %q are missing or outdated, run outbox.%s as their owner. It is %s %s",
		err, t.session.database.String, t.sql.schemaName, script(statements...), t.grantAdvice())
}

func (t *Table) adviseGrants(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w. %s", err, t.grantAdvice())
}

func (t *Table) grantAdvice() string {
	return "If the user lacks a privilege, run as an administrator " + script(t.sql.grants(t.session.user)...)
}

// postgreSQLGrants takes a role that the server has quoted only if necessary, because a log escapes double quotes.
func postgreSQLGrants(role string) []string {
	return []string{grant + "latchkey_outbox, latchkey_outbox_source, latchkey_outbox_home TO " + role}
}

// mySQLGrants takes an account as user@host, of which only the user can contain another @.
func mySQLGrants(account string) (statements []string) {
	user, host, _ := strings.CutLast(account, "@")
	for _, table := range []string{"latchkey_outbox", "latchkey_outbox_source", "latchkey_outbox_home", "latchkey_outbox_lock"} {
		statements = append(statements, grant+table+" TO "+quote(user, "`")+"@"+quote(host, "`"))
	}
	return statements
}

func script(statements ...string) string { return "this SQL: " + strings.Join(statements, "; ") + ";" }

func quote(text, mark string) string { return mark + strings.ReplaceAll(text, mark, mark+mark) + mark }
