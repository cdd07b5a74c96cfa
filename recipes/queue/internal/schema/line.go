package schema

import (
	"fmt"
	"strings"
)

// A tenant's items are not in the lanes of their shard, but in lines. A line is the key range of one tenant and priority,
// either of the items that are ready or of those with a due time:
//
//	i/<shard>/u/<tenant><priority>/<record>
//	i/<shard>/v/<tenant><priority>/<due>/<record>
//
// The two kinds have separate prefixes, so that one read counts or skips all lines of a kind. The record of such an item
// has "<tenant><priority>-" after its seed, so that ItemKey and DueKey find the line from a job's ID.
const (
	readyLines = "u/"
	dueLines   = "v/"

	kindAt  = len(ItemPrefix + "0000/")
	lineAt  = kindAt + len(readyLines)
	lineEnd = lineAt + TenantDigits + len("0/") // the length of a line's prefix
	seedEnd = 16 + len("-")                     // in a record
)

// ReadyLinesOf is the prefix of a shard's lines without due times. A tenant's lines continue it with the tenant's hash.
func ReadyLinesOf(n int) string { return ItemsOf(n) + readyLines }

// DueLinesOf is ReadyLinesOf for the lines with due times.
func DueLinesOf(n int) string { return ItemsOf(n) + dueLines }

// TenantRecord adds a tenant's hash and a priority to a record.
func TenantRecord(record, tenant string, lane int) string {
	return fmt.Sprintf("%s%s%x-%s", record[:seedEnd], tenant, lane, record[seedEnd:])
}

// RecordTenant returns the hash that TenantRecord has added, or "".
func RecordTenant(record string) string {
	const dash = seedEnd + TenantDigits + 1
	if len(record) <= dash || record[dash] != '-' {
		return ""
	}
	return record[seedEnd : seedEnd+TenantDigits]
}

// lineFor returns the prefix of a line for a record that has a tenant. lines is ReadyLinesOf or DueLinesOf.
func lineFor(lines, record string) string {
	return lines + record[seedEnd:seedEnd+TenantDigits+1] + "/"
}

// LineOf returns the prefix of an item's line, or "" if the item has no tenant.
func LineOf(key string) string {
	if len(key) < lineEnd || !strings.HasPrefix(key, ItemPrefix) {
		return ""
	}
	if kind := key[kindAt:lineAt]; kind != readyLines && kind != dueLines {
		return ""
	}
	return key[:lineEnd]
}

// TenantOf returns the hash of the tenant of an item or a line, or "".
func TenantOf(key string) string {
	if LineOf(key) == "" {
		return ""
	}
	return key[lineAt : lineAt+TenantDigits]
}

// LinePriority returns the priority of a line.
func LinePriority(line string) int { return int(hexAt(line, lineAt+TenantDigits, 1, 0)) }

// LinePosition returns the revision or the due time by which an item is sorted in its line, or 0.
func LinePosition(key string) int64 { return hexAt(key, lineEnd, 16, 0) }

// InShard returns the key that an item has in another shard.
func InShard(key string, n int) string { return ItemsOf(n) + key[kindAt:] }
