package lint

import (
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const guaranteesPage = "docs/guarantees.md"

var (
	proofComment = regexp.MustCompile(`^// Guarantee of (\S+): (.+)\.$`)
	bulletName   = regexp.MustCompile(`(?m)^  - ([^:\n]+):`)
	rowName      = regexp.MustCompile(`(?m)^\| \[?([^|\]]+?)(?:\]\(\S+\))? \|`)
)

// guarantee is a row of the manual's page, or a bullet in a package's comment.
type guarantee struct {
	home string // guaranteesPage, or the package's directory
	name string
}

func TestProofsNameDocumentedGuarantees(t *testing.T) {
	documented := documentedGuarantees(t)
	for g, file := range provenGuarantees(t) {
		if !documented[g] {
			t.Errorf("%s names the guarantee %q, which %s does not document", file, g.name, g.home)
		}
	}
}

func TestGuaranteesOfTheManualHaveTests(t *testing.T) {
	proven := provenGuarantees(t)
	for g := range documentedGuarantees(t) {
		if g.home == guaranteesPage && proven[g] == "" {
			t.Errorf("no test has the comment \"Guarantee of %s: %s.\"", g.home, g.name)
		}
	}
}

func documentedGuarantees(t *testing.T) map[guarantee]bool {
	t.Helper()
	documented := make(map[guarantee]bool)
	for _, m := range rowName.FindAllStringSubmatch(manual(t)[guaranteesPage], -1) {
		if m[1] != "Name" { // the tables' heading
			documented[guarantee{guaranteesPage, m[1]}] = true
		}
	}
	require.NotEmpty(t, documented)
	for _, s := range sources(t) {
		for _, m := range bulletName.FindAllStringSubmatch(s.syntax.Doc.Text(), -1) {
			documented[guarantee{path.Dir(s.name), m[1]}] = true
		}
	}
	return documented
}

// provenGuarantees returns the guarantees that comments name, each with one file that has such a comment.
func provenGuarantees(t *testing.T) map[guarantee]string {
	t.Helper()
	proven := make(map[guarantee]string)
	for _, s := range sources(t) {
		for _, group := range s.syntax.Comments {
			for _, line := range group.List {
				if m := proofComment.FindStringSubmatch(line.Text); m != nil {
					proven[guarantee{m[1], m[2]}] = s.name
				} else if strings.HasPrefix(line.Text, "// Guarantee of") {
					t.Errorf("%s: %q must have the form \"// Guarantee of HOME: NAME.\"", s.name, line.Text)
				}
			}
		}
	}
	return proven
}
