// Package spelling finds the name that a user has probably mistyped.
package spelling

import "strings"

// Nearest returns the name that differs least from word, or "" if none is close. It ignores case,
// and never returns word itself.
func Nearest(word string, names []string) (nearest string) {
	best := min(len(word)/4, 2) + 1 // a short word is close to too many others
	for _, name := range names {
		if name == word || len(name) > len(word)+best || len(word) > len(name)+best {
			continue
		}
		if d := distance(strings.ToLower(word), strings.ToLower(name)); d < best {
			nearest, best = name, d
		}
	}
	return nearest
}

// distance counts the insertions, deletions, substitutions and swaps of adjacent bytes that turn a
// into b (the optimal string alignment distance).
func distance(a, b string) int {
	d := make([][]int, len(a)+1)
	for i := range d {
		d[i] = make([]int, len(b)+1)
		for j := range d[i] {
			switch {
			case i == 0 || j == 0:
				d[i][j] = i + j
			case a[i-1] == b[j-1]:
				d[i][j] = d[i-1][j-1]
			default:
				d[i][j] = 1 + min(d[i-1][j], d[i][j-1], d[i-1][j-1])
				if i > 1 && j > 1 && a[i-2:i] == string([]byte{b[j-1], b[j-2]}) {
					d[i][j] = min(d[i][j], 1+d[i-2][j-2])
				}
			}
		}
	}
	return d[len(a)][len(b)]
}
