package pemfile

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// RevocationList is the label of a certificate revocation list.
const RevocationList = "X509 CRL"

// Problem is a block that is damaged, or that is of the wanted kind and is not used.
type Problem struct {
	Line   int
	Label  string // "PEM" if the block has no known label
	Reason string
	// IsActiveList says that the block is a revocation list, and is not commented out.
	IsActiveList bool
}

// knownLabel matches the part of a label that is safe to log. The rest of a damaged marker may be a key.
var knownLabel = regexp.MustCompile(`^([A-Z0-9]{1,9} ){0,2}(CERTIFICATE REQUEST|CERTIFICATE|KEY|CRL|PARAMETERS)`)

func newProblem(line int, label, reason string) Problem {
	return Problem{Line: line, Label: cmp.Or(knownLabel.FindString(label), "PEM"), Reason: reason}
}

func (b Block) problem(reason string) Problem { return newProblem(b.Line, b.Label, reason) }

// Problems are those of one file.
type Problems []Problem

// describedMax bounds the size of a report.
const describedMax = 20

// Describe returns a line for each of the first problems in the file, and one that counts the rest.
func (ps Problems) Describe() []string {
	sorted := slices.SortedStableFunc(slices.Values(ps), func(a, b Problem) int { return cmp.Compare(a.Line, b.Line) })
	var lines []string
	for i, p := range sorted {
		if i == describedMax {
			return append(lines, fmt.Sprintf("%d more from line %d on", len(sorted)-i, p.Line))
		}
		lines = append(lines, fmt.Sprintf("the %s block at line %d: %s", p.Label, p.Line, p.Reason))
	}
	return lines
}

// Explain adds the problems, if there are any, to the reason why a file is unusable.
func (ps Problems) Explain(err error) error {
	if len(ps) == 0 {
		return err
	}
	return fmt.Errorf("%w (%s)", err, strings.Join(ps.Describe(), "; "))
}
