// Package lua runs Redis scripts in a sandbox. [Compile] parses a script, and
// [Script.Run] executes it under [Limits], passing its redis.call commands to the
// caller. The package knows nothing about keyspaces.
//
// The parser is that of gopher-lua. The compiler (compile*.go) turns each node of the syntax
// tree into a Go closure. Where the Lua 5.1 Reference Manual leaves a result open, such as
// the length of a table with holes, the package follows Redis on x86-64.
// docs/design/lua.md explains these choices.
//
// The library has no access to files, the network, the clock or the process. Every
// operation counts against the limits, and charges for memory before it allocates.
package lua
