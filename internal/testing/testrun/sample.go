package testrun

import "fmt"

// Sample returns the table's cases with these keys at the level Default, and the whole table at the others. It panics
// if a key is missing, so that renaming a case cannot take it out of the default run.
func Sample[K comparable, V any](table map[K]V, keys ...K) map[K]V {
	sample := make(map[K]V)
	for _, key := range keys {
		value, ok := table[key]
		if !ok {
			panic(fmt.Sprintf("testrun.Sample: the table has no case %v", key))
		}
		sample[key] = value
	}
	return Size(sample, table, table)
}
