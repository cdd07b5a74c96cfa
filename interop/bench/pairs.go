package main

import (
	"fmt"
	"maps"
	"slices"
)

// byPair has the value of one figure in each pair that has measured it.
type byPair map[int]float64

// over divides each value by the divisor of the same pair. It leaves out the pairs that have none.
func (b byPair) over(divisors byPair) []float64 {
	var out []float64
	for pair, value := range b {
		if divisors[pair] > 0 {
			out = append(out, value/divisors[pair])
		}
	}
	slices.Sort(out)
	return out
}

// text formats the median.
func (b byPair) text(format string) string {
	if len(b) == 0 {
		return "-"
	}
	return fmt.Sprintf(format, median(slices.Collect(maps.Values(b))))
}

// ratioCells returns two cells of a table: the median of the ratios, and its interval.
func ratioCells(ratios []float64, format string) string {
	if len(ratios) == 0 {
		return "\t"
	}
	low, high := spread(ratios)
	return fmt.Sprintf(format+"x\t["+format+"-"+format+"]", median(ratios), low, high)
}
