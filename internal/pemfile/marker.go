package pemfile

import (
	"regexp"
	"strings"
	"unicode"
)

// marker is the BEGIN or END of a block, well formed or not.
type marker struct {
	begins     bool
	label      string
	start, end int    // offsets in the line
	fault      string // why the marker cannot delimit an intact block; "" if it can
	// active says that the marker starts its line, apart from indentation. Any other may be in a comment or in prose.
	active bool
}

// markerPattern matches a marker, or what a word processor or a slip makes of the marker of a certificate, key or list.
var markerPattern = regexp.MustCompile(`-----(BEGIN|END) (.*?)(-----|$)` +
	`|(?i:\p{Pd}+\pZ*(BEGIN|END)[\pZ\t]+([\w\pZ]*(?:CERTIFICATE|KEY|CRL)))`)

// findMarkers returns the markers in a line that has no trailing white space.
func findMarkers(line string) []marker {
	if !strings.ContainsFunc(line, isDash) { // spares base64 the pattern
		return nil
	}
	if strings.HasPrefix(line, "-----B") && strings.HasPrefix("-----BEGIN", line) {
		return []marker{{begins: true, end: len(line), fault: "is cut off", active: true}}
	}
	var markers []marker
	lineStart := 0
	for _, at := range markerPattern.FindAllStringSubmatchIndex(line, -1) {
		m := readMarker(line, lineStart, at)
		if !m.begins && m.fault == "" {
			lineStart = m.end // a file without a last newline was joined to the next one
		}
		markers = append(markers, m)
	}
	return markers
}

// readMarker judges the match of markerPattern that has the offsets at.
func readMarker(line string, lineStart int, at []int) marker {
	group := func(n int) string {
		if at[2*n] < 0 {
			return ""
		}
		return line[at[2*n]:at[2*n+1]]
	}
	m := marker{start: at[0], end: at[1]}
	if group(1) == "" {
		m.begins = strings.EqualFold(group(4), "BEGIN")
		m.label = group(5)
		m.fault = "is malformed"
		return m
	}
	before := line[lineStart:m.start]
	m.begins = group(1) == "BEGIN"
	m.label = group(2)
	m.active = strings.TrimLeft(before, " \t") == ""
	switch {
	case !m.active:
		m.fault = "is commented out or follows other text"
	case before != "":
		m.fault = "is indented"
	case group(3) == "":
		m.fault = "does not end in five hyphens"
	case m.begins && m.end < len(line):
		m.fault = "is not followed by a line break"
	case m.end < len(line) && !strings.HasPrefix(line[m.end:], "-----BEGIN "):
		m.fault = "is followed by other text"
	}
	return m
}

func isDash(r rune) bool { return r == '-' || r > unicode.MaxASCII && unicode.Is(unicode.Pd, r) }
