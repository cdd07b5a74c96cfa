package charset

import (
	"bytes"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// invalid is a byte that UTF-8 never has.
const invalid = "\xff"

// keepInvalid undoes the silent repair of UTF-16. U+FFFD is what its decoder makes of half a character, and U+FFFE is
// the mark of an appended file with the other byte order.
var keepInvalid = strings.NewReplacer("\ufffd", invalid, "\ufffe", invalid)

// decoder is [unicode.BOMOverride], except that it does not hold back a short first line, and leaves invalid input invalid.
type decoder struct {
	override transform.Transformer
	started  bool
	// narrowEnd says that UTF-16 so far ends in a line break of one byte, as it does after "echo a >>FILE". The appended
	// bytes would pass for other characters.
	narrowEnd bool
}

func newDecoder() *decoder { return &decoder{override: unicode.BOMOverride(transform.Nop)} }

func (d *decoder) Reset() { *d = *newDecoder() }

func (d *decoder) Transform(dst, src []byte, atEOF bool) (nDst, nSrc int, err error) {
	// BOMOverride waits for three bytes unless it is told that no more will come.
	isShortLine := !d.started && len(src) < len(Mark) && bytes.ContainsRune(src, '\n')
	nDst, nSrc, err = d.override.Transform(dst, src, atEOF || isShortLine)
	d.started = d.started || nSrc > 0

	read, written := src[:nSrc], dst[:nDst]
	if nDst > 0 {
		d.narrowEnd = read[nSrc-1] == '\n' && written[nDst-1] != '\n'
	}
	if !bytes.HasSuffix(read, written) { // UTF-8 passes unchanged, and may have any character
		nDst = copy(dst, keepInvalid.Replace(string(written)))
	}
	if atEOF && err == nil && d.narrowEnd {
		if nDst == len(dst) {
			return nDst, nSrc, transform.ErrShortDst
		}
		nDst += copy(dst[nDst:], invalid)
	}
	return nDst, nSrc, err
}
