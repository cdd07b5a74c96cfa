package pemfile

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/asn1"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/latchkey-go/latchkey/internal/charset"
)

// File is the content of a PEM file, split into blocks.
type File struct {
	Blocks  []Block
	Damaged Problems
	// Sum identifies the content, apart from its encoding and byte order marks.
	Sum [sha256.Size]byte
}

// Block is a block with matching markers and valid base64.
type Block struct {
	Line  int // of its BEGIN marker, from 1
	Label string
	Bytes []byte

	headers []string
}

const beginMarker = "-----BEGIN"

// countBlocks counts the BEGIN markers in content, however they are encoded.
func countBlocks(content []byte) int {
	return bytes.Count(bytes.ReplaceAll(content, []byte{0}, nil), []byte(beginMarker))
}

// IsPEM reports whether content has the start of a block, which tells PEM from DER.
func IsPEM(content []byte) bool { return countBlocks(content) > 0 }

// Parse splits content into blocks. It fails only if the encoding hides a block. Other invalid text is in a damaged
// block, which is reported, or between blocks, where it means nothing.
func Parse(content []byte) (File, error) {
	decoded, err := charset.Decode(content)
	text := strings.ReplaceAll(string(decoded), charset.Mark, "") // each of several joined files may have one
	hidesPEM := strings.Count(text, beginMarker) < countBlocks(content)
	hidesDER := err != nil && bytes.ContainsRune(content, asn1.TagOID) && !strings.ContainsRune(text, asn1.TagOID)
	if hidesPEM || hidesDER {
		return File{}, fmt.Errorf("%w; if files were joined, convert each of them first", cmp.Or(err, charset.ErrInvalid))
	}
	if !strings.Contains(text, "\n") {
		text = strings.ReplaceAll(text, "\r", "\n")
	}
	var p parser
	number := 0
	for line := range strings.Lines(text) {
		number++
		p.readLine(number, strings.TrimRightFunc(line, unicode.IsSpace))
	}
	p.abandon()
	p.file.Sum = sha256.Sum256([]byte(text))
	return p.file, nil
}

// WithLabel returns the blocks that have the label.
func (f File) WithLabel(label string) []Block {
	return slices.DeleteFunc(slices.Clone(f.Blocks), func(b Block) bool { return b.Label != label })
}

// parser pairs markers.
type parser struct {
	file File
	open *openBlock // nil between blocks

	inBinary bool // binary data was reported since the last block
}

// openBlock is a block whose END marker has not come yet.
type openBlock struct {
	line  int
	begin marker
	body  []string
}

func (p *parser) readLine(number int, line string) {
	if p.open != nil && p.open.isHeader(line) {
		p.addText(line)
		return
	}
	if p.open == nil && !p.inBinary && strings.ContainsRune(line, asn1.TagOID) { // a control character, which all DER has
		p.inBinary = true
		p.report(number, "it is binary data (openssl converts DER with -inform DER)", marker{})
	}
	if strings.HasPrefix(line, "-----END -----BEGIN ") { // encoding/pem reads a block that follows this truncation
		p.readLine(number, "-----END ")
		line = strings.TrimPrefix(line, "-----END ")
	}
	from := 0
	for _, m := range findMarkers(line) {
		p.addText(line[from:m.start])
		from = m.end
		switch {
		case m.begins:
			p.abandon()
			p.inBinary = false
			p.open = &openBlock{line: number, begin: m}
		case p.open != nil:
			p.finish(m)
		case m.active:
			p.report(number, "its END marker is here, but it has no BEGIN marker", m)
		}
	}
	p.addText(line[from:])
}

func (p *parser) addText(text string) {
	if p.open != nil && text != "" {
		p.open.body = append(p.open.body, text)
	}
}

// abandon ends the open block, if there is one, without an END marker.
func (p *parser) abandon() {
	b := p.open
	p.open = nil
	if b != nil && !b.isProse() {
		p.report(b.line, "it has no END marker", b.begin)
	}
}

// finish ends the open block.
func (p *parser) finish(end marker) {
	b := p.open
	p.open = nil
	switch {
	case b.isProse() && !end.active:
	case b.begin.fault != "":
		p.report(b.line, "its BEGIN marker "+b.begin.fault, b.begin, end)
	case end.fault != "":
		p.report(b.line, "its END marker "+end.fault, b.begin, end)
	case end.label != b.begin.label:
		p.report(b.line, "its END marker has another label", b.begin, end)
	default:
		block, err := b.decode()
		if err != nil {
			p.report(b.line, "it is not valid base64", b.begin, end)
			return
		}
		p.file.Blocks = append(p.file.Blocks, block)
		if isMisspelled(block.Label) { // the block stays, because Key accepts any label
			p.report(b.line, "its label is misspelled", b.begin, end)
		}
	}
}

// isMisspelled reports whether a label is nearly that of a certificate, key or list, and so is not of another kind.
func isMisspelled(label string) bool {
	clean := strings.ToUpper(strings.Join(strings.Fields(label), " "))
	if strings.HasPrefix(clean, RevocationList) {
		return label != RevocationList
	}
	return label != clean && knownLabel.FindString(clean) == clean
}

func (p *parser) report(line int, reason string, markers ...marker) {
	problem := newProblem(line, markers[0].label, reason)
	for _, m := range markers {
		if m.active && strings.HasPrefix(m.label, RevocationList) {
			problem.IsActiveList = true
		}
	}
	p.file.Damaged = append(p.file.Damaged, problem)
}

// base64Run matches what is too long for a word.
var base64Run = regexp.MustCompile(`[A-Za-z0-9+/]{40}`)

// hexRun matches a fingerprint.
var hexRun = regexp.MustCompile(`[0-9A-Fa-f]{40,}`)

func hasBase64(line string) bool { return base64Run.MatchString(hexRun.ReplaceAllString(line, " ")) }

// isProse reports whether the text only mentions a marker.
func (b *openBlock) isProse() bool {
	return !b.begin.active && !slices.ContainsFunc(b.body, hasBase64)
}

// isHeader reports whether the next line is a header, whose value may look like a marker.
func (b *openBlock) isHeader(line string) bool {
	inHeaders := len(b.body) == 0 || strings.Contains(b.body[len(b.body)-1], ":")
	return b.begin.fault == "" && inHeaders && strings.Contains(line, ":") &&
		!strings.Contains(line, "-----BEGIN ") && !strings.HasPrefix(line, "-----END ")
}

func (b *openBlock) decode() (Block, error) {
	headers := 0
	for headers < len(b.body) && strings.Contains(b.body[headers], ":") {
		headers++
	}
	words := strings.Fields(strings.Join(b.body[headers:], " "))
	der, err := base64.StdEncoding.DecodeString(strings.Join(words, ""))
	return Block{Line: b.line, Label: b.begin.label, Bytes: der, headers: slices.Clone(b.body[:headers])}, err
}

// encode returns the block as PEM without headers, for the parsers of other packages.
func (b Block) encode() []byte { return pem.EncodeToMemory(&pem.Block{Type: b.Label, Bytes: b.Bytes}) }
