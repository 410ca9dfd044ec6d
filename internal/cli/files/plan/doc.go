// Package plan holds the stored format of "meshkv files", and every decision that is made
// from it: which push a host runs, when a staged push widens, and what is garbage.
//
// A push is one published version of a directory. It consists of a [Push] record, an
// [Index] of its files, and the chunks of the index and the files. Each host describes its
// state in a [Report].
//
// The package performs no I/O and reads no clock. docs/design/files.md explains the design.
package plan
