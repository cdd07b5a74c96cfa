package console

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func readText(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	return string(text)
}

// readSources returns the text of the files that match a pattern in the repository, without tests and the
// declarations of the entries.
func readSources(t *testing.T, pattern string) string {
	t.Helper()
	paths, err := filepath.Glob("../" + pattern)
	require.NoError(t, err)
	require.NotEmpty(t, paths, pattern)
	var all strings.Builder
	for _, path := range paths {
		if !strings.Contains(path, "_test.") && filepath.Base(path) != "runbook.go" {
			all.WriteString(readText(t, path))
		}
	}
	return all.String()
}

// runbookConstants returns the name of each entry's constant.
func runbookConstants(t *testing.T) map[runbookEntry]string {
	t.Helper()
	names := make(map[runbookEntry]string)
	for _, m := range regexp.MustCompile(`(\w+) +runbookEntry = "(.*)"`).FindAllStringSubmatch(readText(t, "runbook.go"), -1) {
		names[runbookEntry(m[2])] = m[1]
	}
	require.NotEmpty(t, names)
	return names
}

// runbookSections returns the text of each entry in the runbook.
func runbookSections(t *testing.T) map[runbookEntry]string {
	t.Helper()
	texts := make(map[runbookEntry]string)
	for _, section := range strings.Split(readText(t, "../docs/runbook.md"), "\n### ")[1:] {
		heading, text, _ := strings.Cut(section, "\n")
		text, _, _ = strings.Cut(text, "\n## ")
		texts[runbookEntry(strings.ReplaceAll(strings.ToLower(heading), " ", "-"))] = text
	}
	return texts
}

// runbookAlerts returns the names of the alerts that link to each entry.
func runbookAlerts(t *testing.T) map[runbookEntry][]string {
	t.Helper()
	url := regexp.MustCompile(regexp.QuoteMeta(runbookEntry("").URL()) + `([a-z-]+)`)
	names := make(map[runbookEntry][]string)
	for _, rule := range strings.Split(readSources(t, "deploy/prometheus/*.yaml"), "- alert: ")[1:] {
		name, _, _ := strings.Cut(rule, "\n")
		_, annotation, _ := strings.Cut(rule, " runbook_url: ")
		links := url.FindAllStringSubmatch(annotation, -1)
		assert.NotEmpty(t, links, "%s has no runbook_url", name)
		for _, link := range links {
			entry := runbookEntry(link[1])
			names[entry] = append(names[entry], name)
		}
	}
	return names
}

// A finding cannot be made without a runbookEntry, so this also gives each finding its section.
func TestEachEntryHasASectionWithAFirstCommand(t *testing.T) {
	texts := runbookSections(t)
	require.Equal(t, slices.Sorted(maps.Keys(runbookConstants(t))), slices.Sorted(maps.Keys(texts)))
	for entry, text := range texts {
		assert.Contains(t, text, "\n\nRun `latchkey ", entry)
	}
}

func TestAlertsAndSectionsNameEachOther(t *testing.T) {
	texts, linked := runbookSections(t), runbookAlerts(t)
	for entry, names := range linked {
		assert.Contains(t, texts, entry, "%v link to a section that does not exist", names)
	}
	for entry, text := range texts {
		named := regexp.MustCompile(`Latchkey[A-Z]\w+`).FindAllString(text, -1)
		assert.ElementsMatch(t, slices.Compact(linked[entry]), named, entry)
	}
}

func TestEachEntryHasAnAlertOrAFinding(t *testing.T) {
	linked, console := runbookAlerts(t), readSources(t, "console/*.go")
	require.NotContains(t, console, "runbookEntry(", "a finding must use one of the constants")
	for entry, constant := range runbookConstants(t) {
		found := regexp.MustCompile(`\b` + constant + `\b`).MatchString(console)
		assert.True(t, found || len(linked[entry]) > 0, "nothing links to %s", entry)
	}
}
