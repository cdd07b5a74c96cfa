package runbook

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

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	return string(text)
}

// readAll returns the text of the files that match a pattern in the repository, without tests.
func readAll(t *testing.T, pattern string) string {
	t.Helper()
	paths, err := filepath.Glob("../../" + pattern)
	require.NoError(t, err)
	require.NotEmpty(t, paths, pattern)
	var all strings.Builder
	for _, path := range paths {
		if !strings.Contains(path, "_test.") {
			all.WriteString(read(t, path))
		}
	}
	return all.String()
}

// constants returns the name of each entry's constant.
func constants(t *testing.T) map[Entry]string {
	t.Helper()
	names := make(map[Entry]string)
	for _, m := range regexp.MustCompile(`(\w+) +Entry = "(.*)"`).FindAllStringSubmatch(read(t, "runbook.go"), -1) {
		names[Entry(m[2])] = m[1]
	}
	require.NotEmpty(t, names)
	return names
}

// sections returns the text of each entry in the runbook.
func sections(t *testing.T) map[Entry]string {
	t.Helper()
	texts := make(map[Entry]string)
	for _, section := range strings.Split(read(t, "../../docs/runbook.md"), "\n### ")[1:] {
		heading, text, _ := strings.Cut(section, "\n")
		text, _, _ = strings.Cut(text, "\n## ")
		texts[Entry(strings.ReplaceAll(strings.ToLower(heading), " ", "-"))] = text
	}
	return texts
}

// alerts returns the names of the alerts that link to each entry.
func alerts(t *testing.T) map[Entry][]string {
	t.Helper()
	url := regexp.MustCompile(regexp.QuoteMeta(Entry("").URL()) + `([a-z-]+)`)
	names := make(map[Entry][]string)
	for _, rule := range strings.Split(readAll(t, "deploy/prometheus/*.yaml"), "- alert: ")[1:] {
		name, _, _ := strings.Cut(rule, "\n")
		_, annotation, _ := strings.Cut(rule, " runbook_url: ")
		links := url.FindAllStringSubmatch(annotation, -1)
		assert.NotEmpty(t, links, "%s has no runbook_url", name)
		for _, link := range links {
			entry := Entry(link[1])
			names[entry] = append(names[entry], name)
		}
	}
	return names
}

// A finding cannot be made without an Entry, so this also gives each finding its section.
func TestEachEntryHasASectionWithAFirstCommand(t *testing.T) {
	texts := sections(t)
	require.Equal(t, slices.Sorted(maps.Keys(constants(t))), slices.Sorted(maps.Keys(texts)))
	for entry, text := range texts {
		assert.Contains(t, text, "\n\nRun `latchkey ", entry)
	}
}

func TestAlertsAndSectionsNameEachOther(t *testing.T) {
	texts, linked := sections(t), alerts(t)
	for entry, names := range linked {
		assert.Contains(t, texts, entry, "%v link to a section that does not exist", names)
	}
	for entry, text := range texts {
		named := regexp.MustCompile(`Latchkey[A-Z]\w+`).FindAllString(text, -1)
		assert.ElementsMatch(t, slices.Compact(linked[entry]), named, entry)
	}
}

func TestEachEntryHasAnAlertOrAFinding(t *testing.T) {
	linked, console := alerts(t), readAll(t, "console/*.go")
	require.NotContains(t, console, "runbook.Entry(", "a finding must use one of the constants")
	for entry, constant := range constants(t) {
		found := regexp.MustCompile(`\brunbook\.` + constant + `\b`).MatchString(console)
		assert.True(t, found || len(linked[entry]) > 0, "nothing links to %s", entry)
	}
}
