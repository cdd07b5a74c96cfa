package wal

import "errors"

// Inspection describes the contents of a closed WAL.
type Inspection struct {
	Recovery // as Open would return it; Torn has no Copy, as nothing was cut off
	Identity Identity
	Segments int
	Clean    bool // the log was closed by a clean stop
}

// Inspect reads the log, all of it, as Open does, and changes nothing. Its errors are those of Open. With a zero Identity in
// c, the log's own is taken. The log must not be open.
func Inspect(c Config) (Inspection, error) {
	c, err := c.withDefaults()
	if err != nil {
		return Inspection{}, err
	}
	o := &opening{config: c, anyIdentity: c.Identity == Identity{}}
	if err := errors.Join(o.read(), o.close()); err != nil {
		return Inspection{}, err
	}
	i := Inspection{Recovery: o.recovery(), Identity: o.config.Identity, Segments: len(o.held), Clean: o.mark != nil}
	if o.used > o.end {
		i.Torn = &Torn{File: c.path(segmentName(o.header.Number)), Offset: o.end, Bytes: o.used - o.end}
	}
	return i, nil
}
