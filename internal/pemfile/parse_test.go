package pemfile

import (
	"encoding/binary"
	"encoding/pem"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/charset"
)

const (
	bom   = "\ufeff"
	begin = "-----BEGIN CERTIFICATE-----\n"
	end   = "-----END CERTIFICATE-----\n"
)

// Two blocks of four lines each.
var (
	first  = encode("CERTIFICATE", strings.Repeat("1", 60))
	second = encode("CERTIFICATE", strings.Repeat("2", 60))
)

func encode(label, content string) string {
	return string(Block{Label: label, Bytes: []byte(content)}.encode())
}

func parse(t *testing.T, parts ...string) File {
	t.Helper()
	f, err := Parse([]byte(strings.Join(parts, "")))
	require.NoError(t, err)
	return f
}

func texts(f File) (blocks []string) {
	for _, b := range f.Blocks {
		blocks = append(blocks, string(b.encode()))
	}
	return blocks
}

func wide(order binary.AppendByteOrder, text string) string {
	var content []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		content = order.AppendUint16(content, unit)
	}
	return string(content)
}

func prefixLines(prefix, text string) string {
	return prefix + strings.ReplaceAll(strings.TrimSuffix(text, "\n"), "\n", "\n"+prefix) + "\n"
}

func withEnding(ending string) string { return strings.ReplaceAll(first+second, "\n", ending) }

// accepted are ways to save first and second.
var accepted = map[string]string{
	"marks":              bom + bom + first + bom + second + bom,
	"mark after text":    first + "text\n" + bom + second,
	"CRLF":               withEnding("\r\n"),
	"CRLF twice":         withEnding("\r\r\n"),
	"CR":                 withEnding("\r"),
	"trailing spaces":    withEnding(" \t\u00a0\n"),
	"blank lines":        withEnding("\n\n"),
	"text":               "Bag Attributes\n  name: caf\xe9\n" + first + "--- end of one ---\n-----\n" + second + "\x1a",
	"markers in prose":   "# from -----BEGIN CERTIFICATE----- to -----END CERTIFICATE-----\n" + first + "# " + begin + second,
	"joined":             strings.TrimSpace(first) + strings.TrimSpace(second),
	"joined with a mark": strings.TrimSpace(first) + bom + second,
	"banner":             "# --- Begin root certificate ---\n# " + strings.Repeat("0a", 32) + "\n" + first + second,
	"indented base64":    strings.ReplaceAll(first+second, "\nM", "\n  M"),
	"UTF-16":             wide(binary.LittleEndian, bom+"# Zürich\r\n"+withEnding("\r\n")),
	"UTF-16, big-endian": wide(binary.BigEndian, bom+first+bom+second),
	"UTF-16, joined":     wide(binary.LittleEndian, bom+first) + wide(binary.LittleEndian, bom+second),
}

func TestAcceptedForms(t *testing.T) {
	for name, content := range accepted {
		f := parse(t, content)
		require.Equal(t, []string{first, second}, texts(f), name)
		require.Empty(t, f.Damaged, name)
		require.True(t, IsPEM([]byte(content)), name)
	}
}

func TestEncodingThatHidesABlockIsRefused(t *testing.T) {
	le := func(text string) string { return wide(binary.LittleEndian, text) }
	for name, content := range map[string]string{
		"UTF-16 without a mark": le(first),
		"UTF-32":                "\xff\xfe\x00\x00" + le(le(first)),
		"UTF-16 appended":       first + le(bom+second),
		"appended to UTF-16":    le(bom+first) + second,
		"DER after UTF-16":      le(bom+first) + "\x30\x06\x06\x03\x55\x04\x03\xd8\x05\x01",
		"amid UTF-16":           le(bom+first) + second + le(bom+first),
		"both byte orders":      le(bom+first) + wide(binary.BigEndian, bom+second),
	} {
		_, err := Parse([]byte(content))
		require.ErrorIs(t, err, charset.ErrInvalid, name)
		require.True(t, IsPEM([]byte(content)), name)
	}
}

var damaged = map[string]struct{ text, reason string }{
	"base64":             {strings.Replace(second, "M", "!", 1), "not valid base64"},
	"zeroed":             {strings.Replace(second, "MjIy", "\x00\x00\x00\x00", 1), "not valid base64"},
	"no END":             {strings.TrimSuffix(second, end), "no END marker"},
	"no BEGIN":           {end, "no BEGIN marker"},
	"labels":             {strings.Replace(second, "END CERTIFICATE", "END PUBLIC KEY", 1), "another label"},
	"indented":           {prefixLines("  ", second), "BEGIN marker is indented"},
	"indented END":       {strings.Replace(second, end, "\t"+end, 1), "END marker is indented"},
	"commented":          {prefixLines("# ", second), "commented out"},
	"commented BEGIN":    {"#" + second, "commented out"},
	"commented END":      {strings.Replace(second, end, "#"+end, 1), "END marker is commented out"},
	"commented mark":     {"# " + bom + second, "commented out"},
	"commented after CR": {"# \r" + second, "commented out"},
	"commented join":     {"# " + strings.TrimSpace(end) + second, "commented out"},
	"one line":           {strings.ReplaceAll(second, "\n", " ") + "\n", "not followed by a line break"},
	"four hyphens":       {strings.ReplaceAll(second, "-----", "----"), "malformed"},
	"dashes":             {strings.ReplaceAll(second, "-----", "—–"), "malformed"},
	"lower case":         {strings.ToLower(second), "malformed"},
	"cut off in END":     {strings.TrimSuffix(second, "CERTIFICATE-----\n"), "END marker does not end"},
	"text after END":     {strings.TrimSpace(second) + " DISABLED\n", "followed by other text"},
	"DER":                {"\x30\x06\x06\n\x06\x01\n", "binary data"},
	"short marker":       {strings.Replace(second, "E-----", "E--", 1), "five hyphens"},
}

func TestDamagedBlockIsReportedAndNotUsed(t *testing.T) {
	for name, c := range damaged {
		f := parse(t, first, c.text, first)
		require.Equal(t, []string{first, first}, texts(f), name)
		require.Len(t, f.Damaged, 1, name)
		require.Equal(t, 5, f.Damaged[0].Line, name)
		require.Contains(t, f.Damaged[0].Reason, c.reason, name)
	}
}

func TestMisspelledLabelIsReported(t *testing.T) {
	for _, label := range []string{"Certificate", "CERTIFICATE ", "EC  PRIVATE KEY", "X509\u00a0CRL", "X509 CRLS"} {
		requireProblem(t, parse(t, encode(label, "x")).Damaged, "misspelled")
	}
	require.True(t, parse(t, encode("X509 CRL ", "x")).Damaged[0].IsActiveList)
	require.Empty(t, parse(t, encode("OpenVPN Static key V1", "x")).Damaged)
}

func TestEveryTruncationIsReported(t *testing.T) {
	for n := len("-----B"); n < len(second)-1; n++ {
		f := parse(t, first, second[:n])
		require.Equal(t, []string{first}, texts(f), n)
		require.Len(t, f.Damaged, 1, n)
	}
}

func TestProblemsQuoteNoKey(t *testing.T) {
	const secret = "MIGHAGEAMBMGBYQGSM49AGEGCCQGSM49AWEHBG0WAWIBAQQG"
	f := parse(t, "-----BEGIN EC PRIVATE KEY"+secret+"\n", "-----BEGIN "+secret+"KEY-----\n")
	require.Equal(t, []string{
		"the EC PRIVATE KEY block at line 1: it has no END marker",
		"the PEM block at line 2: it has no END marker",
	}, f.Damaged.Describe())
}

func TestReportIsBounded(t *testing.T) {
	lines := parse(t, strings.Repeat(begin, 100)).Damaged.Describe()
	require.Len(t, lines, describedMax+1)
	require.Equal(t, "80 more from line 21 on", lines[describedMax])
}

// Parse finds each certificate that encoding/pem finds, in the same order, or fails.
func FuzzParse(f *testing.F) {
	for _, content := range accepted {
		f.Add(content)
	}
	for _, c := range damaged {
		f.Add(first + c.text + first)
	}
	f.Add(strings.Replace(first, begin, begin+"Comment: front-end key\n\n", 1))
	f.Fuzz(func(t *testing.T, content string) {
		file, err := Parse([]byte(content))
		if err != nil {
			require.ErrorIs(t, err, charset.ErrInvalid)
			return
		}
		found := texts(file)
		for b, rest := pem.Decode([]byte(content)); b != nil; b, rest = pem.Decode(rest) {
			if b.Type == "CERTIFICATE" {
				i := slices.Index(found, encode(b.Type, string(b.Bytes)))
				require.GreaterOrEqual(t, i, 0)
				found = found[i+1:]
			}
		}
	})
}
