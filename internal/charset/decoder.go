package charset

import (
	"bytes"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// decoder is [unicode.BOMOverride], except that it does not hold back a short first line, and repairs no UTF-16.
type decoder struct {
	transform.Transformer
	started bool
}

func newDecoder() *decoder { return &decoder{Transformer: unicode.BOMOverride(transform.Nop)} }

func (d *decoder) Transform(dst, src []byte, atEOF bool) (nDst, nSrc int, err error) {
	// BOMOverride waits for three bytes unless it is told that no more will come.
	isShortLine := !d.started && len(src) < len(Mark) && bytes.ContainsRune(src, '\n')
	nDst, nSrc, err = d.Transformer.Transform(dst, src, atEOF || isShortLine)
	d.started = d.started || nSrc > 0

	// It copies UTF-8, and turns half a character of UTF-16 into U+FFFD. A NUL in that place makes [Check] fail.
	if isCopy := bytes.HasSuffix(src[:nSrc], dst[:nDst]); !isCopy {
		nDst = copy(dst, bytes.ReplaceAll(dst[:nDst], []byte("\ufffd"), []byte{0}))
	}
	return nDst, nSrc, err
}
