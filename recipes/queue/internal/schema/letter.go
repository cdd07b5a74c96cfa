package schema

// PutLetter returns the writes of the dead letter of a job that has died at a time, in ms since 1970.
func PutLetter(it *Item, died int64) []Op {
	letter := *it
	letter.Tried = ""
	letter.Hung = ""
	letter.Repeats = 0
	letter.Postponed = 0
	letter.Died = died
	letter.Pointed = it.Unique != "" && !it.AtStart
	ops := []Op{Put(DeadKey(it.Job), letter.Encode())}
	if letter.Pointed {
		ops = append(ops, Put(PointerKey(it), nil))
	}
	return ops
}
