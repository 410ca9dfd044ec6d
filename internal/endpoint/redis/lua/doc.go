// Package lua runs Redis scripts in a sandbox. [Compile] parses a script, and
// [Script.Run] executes it under [Limits], passing its redis.call commands to the
// caller. The package knows nothing about keyspaces.
//
// The compiler and the virtual machine are those of gopher-lua, which implements Lua 5.1.
// Its standard library is not used, because its functions can run and allocate without
// bound, and format numbers differently from Redis. The library in this package has no
// access to files, the network, the clock or the process.
//
// gopher-lua has no allocation hook. The sandbox therefore accounts for memory in two
// places. Library functions charge for their results before they build them. The
// instructions that allocate (concatenation, table stores, table constructors and
// closures) are replaced in the syntax tree by calls to functions that charge for them;
// see instrument.go.
package lua
