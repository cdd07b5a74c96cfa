//go:build !linux

package render

func readAttributes(string) (map[string][]byte, error) { return nil, nil }

func writeAttributes(string, map[string][]byte) error { return nil }
