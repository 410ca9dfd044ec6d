// Package fleettest tests package client against whole nodes. If these tests were in that package,
// go test would compile a second copy of every package between it and the test bed.
package fleettest
