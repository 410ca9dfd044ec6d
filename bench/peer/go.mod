module github.com/meshkv/meshkv/bench/peer

go 1.27.0
