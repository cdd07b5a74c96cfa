package agent

import (
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

// rule is what the value of a query parameter must be.
type rule struct {
	text string
	ok   func(string) bool
}

var (
	textRule  = rule{"UTF-8 text that is not empty", func(s string) bool { return s != "" && utf8.ValidString(s) }}
	delayRule = rule{"a duration such as 500ms, 30s or 1h30m", func(s string) bool {
		d, err := time.ParseDuration(s)
		return err == nil && d >= 0
	}}
	periodRule = rule{"a positive duration such as 24h", func(s string) bool {
		d, err := time.ParseDuration(s)
		return err == nil && d > 0
	}}
	rateRule = rule{"a number from 0, such as 10 or 0.5", func(s string) bool {
		n, err := strconv.ParseFloat(s, 64)
		return err == nil && n >= 0
	}}
	// tenantRule refuses a long name before a missing queue is created.
	tenantRule = rule{textRule.text + ", of at most " + strconv.Itoa(tenantBytesMax) + " bytes", func(s string) bool {
		return textRule.ok(s) && len(s) <= tenantBytesMax
	}}
	timeRule = rule{"a time such as 2027-01-31T09:00:00Z; in a URL, write the + of an offset as %2B", func(s string) bool {
		_, err := parseTime(s)
		return err == nil
	}}
)

// parseTime reads RFC 3339, which allows either letter case.
func parseTime(s string) (time.Time, error) { return time.Parse(time.RFC3339, strings.ToUpper(s)) }

func numberRule(least int) rule {
	return rule{"a whole number from " + strconv.Itoa(least), func(s string) bool {
		n, err := strconv.Atoi(s)
		return err == nil && n >= least
	}}
}

var (
	boolRule = choiceRule("true", "false")
	ttlRule  = rule{"a duration from 2s to 24h", func(s string) bool {
		d, err := time.ParseDuration(s)
		return err == nil && d >= ttlMin && d <= ttlMax
	}}
)

func choiceRule(choices ...string) rule {
	return rule{strings.Join(choices, " or "), func(s string) bool { return slices.Contains(choices, strings.ToLower(s)) }}
}

// rules has a rule for each parameter of any route. "until" has two meanings, so its routes check it further.
var rules = map[string]rule{
	"delay": delayRule, "wait": delayRule, "ttl": ttlRule, "at": timeRule, "since": timeRule, "rate": rateRule, "tenant": tenantRule,

	"max-age": periodRule, "keep-result": periodRule, "timeout": periodRule, "catch-up": periodRule, "keep": periodRule,
	"seal-timeout": periodRule,

	"id": textRule, "key": textRule, "group": textRule, "owner": textRule, "info": textRule, "until": textRule, "after": textRule,
	"error": textRule, "entry": textRule, "schedule": textRule, "job": textRule, "batch": textRule, "set": textRule, "member": textRule,

	"priority": numberRule(0), "running": numberRule(0), "burst": numberRule(0), "n": numberRule(0),
	"max-length": numberRule(1), "attempts": numberRule(1), "limit": numberRule(1), "permits": numberRule(1), "parties": numberRule(1),

	"dead": boolRule, "replace": boolRule, "reset": boolRule, "match": boolRule, "follow-up": boolRule, "allow-retry": boolRule,
	"skip-if-unfinished": boolRule,

	"from": choiceRule("latest", "earliest"), "release": choiceRule("close", "explicit"), "mode": choiceRule("read", "write"),
	"clock": choiceRule("only"), "result": choiceRule("body"),
	"state": choiceRule("ready", "delayed", "running", "dead", "done", "canceled", "replaced", "expired", "finished"),

	"header": {"NAME:VALUE", func(s string) bool {
		name, _, found := strings.Cut(s, ":")
		return found && strings.TrimSpace(name) != "" && utf8.ValidString(s)
	}},
}
