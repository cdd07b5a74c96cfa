// Package manual reads the code blocks of a Markdown page, so that tests run what the manual says and not a copy.
package manual

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const fence = "```"

// Section is a heading with what follows it. A page is a Section without a heading.
type Section struct {
	Heading     string
	Text        string // up to the first subsection, with the code blocks
	Subsections []*Section

	level  int
	blocks []block
}

type block struct {
	language string
	indent   string // of the fence, in a list item
	code     string
}

// Read parses the page at path.
func Read(t testing.TB, path string) *Section {
	t.Helper()
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	return Parse(string(text))
}

// Parse splits a page into its sections.
func Parse(text string) *Section {
	page := &Section{}
	current := page
	var open *block
	for line := range strings.Lines(text) {
		trimmed := strings.TrimSpace(line)
		marks, heading, _ := strings.Cut(line, " ")
		switch {
		case open != nil && trimmed == fence:
			current.blocks = append(current.blocks, *open)
			open = nil
		case open != nil:
			open.code += strings.TrimPrefix(line, open.indent)
		case strings.HasPrefix(trimmed, fence):
			indent, language, _ := strings.Cut(line, fence)
			open = &block{language: strings.TrimSpace(language), indent: indent}
		case marks != "" && strings.Trim(marks, "#") == "":
			current = &Section{Heading: strings.TrimSpace(heading), level: len(marks)}
			page.add(current)
			continue
		}
		current.Text += line
	}
	return page
}

// add puts a section below the last one that has a higher heading.
func (s *Section) add(section *Section) {
	last := len(s.Subsections) - 1
	if last >= 0 && s.Subsections[last].level < section.level {
		s.Subsections[last].add(section)
		return
	}
	s.Subsections = append(s.Subsections, section)
}

// Find returns the section with that heading, at any depth. It ends the test unless there is exactly one.
func (s *Section) Find(t testing.TB, heading string) *Section {
	t.Helper()
	found := s.findAll(heading)
	require.Len(t, found, 1, "sections with the heading %q", heading)
	return found[0]
}

func (s *Section) findAll(heading string) []*Section {
	var found []*Section
	for _, sub := range s.Subsections {
		if sub.Heading == heading {
			found = append(found, sub)
		}
		found = append(found, sub.findAll(heading)...)
	}
	return found
}

// Blocks returns the code blocks of a language, in order and without a list's indentation. It leaves out those of
// subsections.
func (s *Section) Blocks(language string) []string {
	var code []string
	for _, b := range s.blocks {
		if b.language == language {
			code = append(code, b.code)
		}
	}
	return code
}
