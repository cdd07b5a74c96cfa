package kv

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

// A transaction as text has three blocks, each ended by an empty line or by
// the end of the input; etcdctl reads the same:
//
//	mod("stock/apples") = "12"
//	value("sale") != "over"
//
//	put stock/apples "3"
//	del sale
//
//	get stock/ --prefix
//
// The first block has the compares, the second the operations for when all of
// them hold, the third those for when one does not.
type txnText struct {
	compares         []txnCompare
	success, failure []txnOperation
}

// txnCompare is one line of the first block: target("key") relation "operand".
type txnCompare struct {
	target   string // one of txnTargets' values
	key      string
	relation string // one of txnRelations
	text     string // the operand of a compare of values
	number   int64  // the operand of any other
}

// txnOperation is one line of the other blocks, split into words.
type txnOperation struct {
	name string   // "get", "put" or "del"
	args []string // with flags, as after `latchkey get`
}

// txnTargets maps what may be compared, and its short forms, to its name.
var txnTargets = map[string]string{
	"value": "value", "val": "value",
	"version": "version", "ver": "version",
	"create": "create", "c": "create",
	"mod": "mod", "m": "mod",
	"lease": "lease",
}

// txnRelations are sorted so that none comes before one that it begins.
var txnRelations = []string{"!=", "=", "<", ">"}

// txnNames maps the operations, and other names of theirs, to their name.
var txnNames = map[string]string{"get": "get", "put": "put", "del": "del", "delete": "del"}

// txnLinesMax bounds one block, far above what any server takes.
const txnLinesMax = 65536

// txnPrompts announce the blocks.
var txnPrompts = [...]string{"compares:", "success requests (get, put, del):", "failure requests (get, put, del):"}

// readTxn reads a transaction, and calls prompt before each block. Typed input ends with the third block; any other
// is read to its end, so that no line is dropped. Errors name the line.
func readTxn(r io.Reader, prompt func(block string), typed bool) (txnText, error) {
	var t txnText
	block, inBlock := 0, 0
	prompt(txnPrompts[0])
	for line, err := range cmdutil.ReadLines(cmdutil.StdinName, r, cmdutil.ValueBytesMax) {
		switch {
		case err != nil:
		case line.Blank():
			if block, inBlock = block+1, 0; block < len(txnPrompts) {
				prompt(txnPrompts[block])
			} else if typed {
				return t, nil
			}
		case inBlock == txnLinesMax:
			err = line.Wrap(fmt.Errorf("more than %d lines in one block", txnLinesMax))
		default:
			inBlock++
			err = line.Wrap(t.add(block, strings.TrimSpace(string(line.Text))))
		}
		if err != nil {
			return txnText{}, err
		}
	}
	return t, nil
}

// add parses a line of a block.
func (t *txnText) add(block int, line string) error {
	if block >= len(txnPrompts) {
		return fmt.Errorf("%s follows the third block; each blank line ends a block", excerpt([]byte(line)))
	}
	if block == 0 {
		c, err := parseCompare(line)
		t.compares = append(t.compares, c)
		return err
	}
	o, err := parseOperation(line)
	if err != nil {
		return err
	}
	if block == 1 {
		t.success = append(t.success, o)
	} else {
		t.failure = append(t.failure, o)
	}
	_, err = o.compile()
	return err
}

const compareForm = `a compare looks like mod("key") > "0"`

func parseCompare(line string) (txnCompare, error) {
	word, rest, ok := strings.Cut(line, "(")
	target, known := txnTargets[strings.ToLower(strings.TrimSpace(word))]
	if !ok || !known {
		return txnCompare{}, fmt.Errorf("%q: %s; value, version, create, mod and lease can be compared", line, compareForm)
	}
	if rest = strings.TrimSpace(rest); rest == "" || !strings.Contains("\"'`", rest[:1]) {
		return txnCompare{}, fmt.Errorf("%q: the key is not in quotes: %s", line, compareForm)
	}
	key, rest, err := cutQuoted(rest)
	if err != nil {
		return txnCompare{}, fmt.Errorf("%q: %w", line, err)
	}
	c := txnCompare{target: target, key: key}
	rest, ok = strings.CutPrefix(strings.TrimSpace(rest), ")")
	if !ok {
		return txnCompare{}, fmt.Errorf("%q: no ) after the key: %s", line, compareForm)
	}
	rest = strings.TrimSpace(rest)
	i := slices.IndexFunc(txnRelations, func(r string) bool { return strings.HasPrefix(rest, r) })
	if i < 0 {
		return txnCompare{}, fmt.Errorf("%q: none of = != < > after the key: %s", line, compareForm)
	}
	c.relation = txnRelations[i]
	words, err := splitWords(rest[len(c.relation):])
	if err != nil {
		return txnCompare{}, fmt.Errorf("%q: %w", line, err)
	}
	if len(words) != 1 {
		return txnCompare{}, fmt.Errorf("%q: not one value after %s: %s", line, c.relation, compareForm)
	}
	if target == "value" {
		c.text = words[0]
		return c, nil
	}
	base := 10
	if target == "lease" {
		base = 16 // as all commands print and take it
	}
	if c.number, err = strconv.ParseInt(words[0], base, 64); err != nil {
		return txnCompare{}, fmt.Errorf("%q: %q is not a number", line, words[0])
	}
	return c, nil
}

func parseOperation(line string) (txnOperation, error) {
	words, err := splitWords(line)
	if err != nil {
		return txnOperation{}, fmt.Errorf("%q: %w", line, err)
	}
	name, ok := txnNames[strings.ToLower(words[0])]
	if !ok {
		return txnOperation{}, fmt.Errorf("%q: an operation begins with get, put or del", line)
	}
	return txnOperation{name: name, args: words[1:]}, nil
}

// splitWords splits a line at white space. As in etcdctl, a word may be in double quotes, with Go's escapes, or in single
// quotes, and quotes inside a word that does not begin with one are data. The value of a flag may be quoted too.
func splitWords(line string) (words []string, err error) {
	for {
		if line = strings.TrimLeft(line, " \t"); line == "" {
			return words, nil
		}
		var word string
		if word, line, err = cutWord(line); err != nil {
			return nil, err
		}
		words = append(words, word)
	}
}

// cutWord reads the word that line begins with.
func cutWord(line string) (word, rest string, err error) {
	if name, value, ok := strings.Cut(line, "="); ok && strings.HasPrefix(name, "--") && !strings.ContainsAny(name, " \t") {
		word, line = name+"=", value
	}
	quoted := false
	for ; line != "" && (line[0] == '"' || line[0] == '\''); quoted = true {
		var part string
		if part, line, err = cutQuoted(line); err != nil {
			return "", "", err
		}
		word += part
	}
	end := strings.IndexAny(line, " \t")
	if end < 0 {
		end = len(line)
	}
	if quoted && strings.ContainsAny(line[:end], `"'`) {
		return "", "", errors.New(`a quote inside quotes must be escaped: write '{"a": "b"}' or "{\"a\": \"b\"}"`)
	}
	return word + line[:end], line[end:], nil
}

// cutQuoted reads the quoted text that line begins with.
func cutQuoted(line string) (text, rest string, err error) {
	if line[0] == '\'' {
		text, rest, ok := strings.Cut(line[1:], "'")
		if !ok {
			return "", "", errors.New("unterminated quote")
		}
		return text, rest, nil
	}
	quoted, err := strconv.QuotedPrefix(line)
	if err != nil {
		return "", "", errors.New("unterminated quote or invalid escape")
	}
	if text, err = strconv.Unquote(quoted); err != nil {
		return "", "", errors.New("invalid escape in quotes")
	}
	return text, line[len(quoted):], nil
}
