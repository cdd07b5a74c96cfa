package schema

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/latchkey-go/latchkey/internal/keyrange"
)

// This file finds the lines of a shard without an index. A line's 16 digits are its number. Each read of a search returns the
// first keys of a range of numbers, and the search goes on behind the last line among them. So it skips each line, however
// long that is.

// searchKeys is how many keys one read of a search returns.
const searchKeys = 4

// SearchLines returns the first reads of a search for a shard's lines, other than the known ones, which are sorted.
// [FoundLines] takes the responses.
func SearchLines(n int, known ...string) []Op {
	return append(searchAround(ReadyLinesOf(n), known), searchAround(DueLinesOf(n), known)...)
}

// searchAround returns the reads of the gaps between the known lines that have a prefix.
func searchAround(prefix string, known []string) (ops []Op) {
	var next uint64
	for _, line := range known {
		number, ok := lineNumber(line)
		if !ok || !strings.HasPrefix(line, prefix) {
			continue
		}
		if number > next {
			ops = append(ops, searchBetween(prefix, next, number-1))
		}
		next = number + 1 // a priority is below 15, so this does not overflow
	}
	return append(ops, searchBetween(prefix, next, math.MaxUint64))
}

// searchBetween reads the first keys of the lines with the numbers from first to last.
func searchBetween(prefix string, first, last uint64) Op {
	from := fmt.Sprintf("%s%016x/", prefix, first)
	end := keyrange.PrefixEnd(fmt.Sprintf("%s%016x/", prefix, last))
	return Op{Kind: OpGet, Key: from, End: end, Limit: searchKeys, KeysOnly: true}
}

func lineNumber(line string) (_ uint64, ok bool) {
	number, err := strconv.ParseUint(line[lineAt:lineEnd-1], 16, 64)
	return number, err == nil
}

// FoundLines takes the response to a read of a search. It returns the lines in it, and the reads that go on behind the
// last one. The rest is read in two halves: a server counts all keys of a range, and halving bounds both how often it
// counts a key and the round trips by the logarithm of the lines.
func FoundLines(op Op, kvs []KV) (lines []string, rest []Op) {
	previous := ""
	for _, kv := range kvs {
		if line := LineOf(kv.Key); line != "" && line != previous {
			previous = line
			lines = append(lines, strings.Clone(line))
		}
	}
	if int64(len(kvs)) < op.Limit || len(lines) == 0 {
		return lines, nil
	}
	found, ok := lineNumber(previous)
	last, _ := lineNumber(op.End) // searchBetween has made it
	if !ok || found >= last {
		return lines, nil
	}
	prefix := op.Key[:lineAt]
	middle := found + (last-found)/2
	if middle > found {
		rest = append(rest, searchBetween(prefix, found+1, middle))
	}
	return lines, append(rest, searchBetween(prefix, middle+1, last))
}
