package lint

import (
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	proofTable = regexp.MustCompile(`(?m)^\| Guarantee of (.*)\n.*\n((?:\|.*\n)+)`)
	firstCell  = regexp.MustCompile(`(?m)^\| ([^|]+) \|`)
)

// TestProofsNameDocumentedGuarantees finds each guarantee of a table in one of the packages that the table links to.
func TestProofsNameDocumentedGuarantees(t *testing.T) {
	contracts := make(map[string]string) // by their links
	for _, s := range sources(t) {
		contracts[apiSite+path.Dir(s.name)+"#hdr-Guarantees"] += s.syntax.Doc.Text()
	}
	tables := proofTable.FindAllStringSubmatch(manual(t)["docs/internals/proofs.md"], -1)
	require.NotEmpty(t, tables)
	for _, table := range tables {
		var linked strings.Builder
		for _, m := range link.FindAllStringSubmatch(table[1], -1) {
			linked.WriteString(contracts[m[1]])
		}
		for _, row := range firstCell.FindAllStringSubmatch(table[2], -1) {
			if !strings.Contains(linked.String(), "- "+row[1]+":") {
				t.Errorf("docs/internals/proofs.md has the guarantee %q, which its package does not document", row[1])
			}
		}
	}
}
