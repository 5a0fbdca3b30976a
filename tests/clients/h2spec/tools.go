//go:build tools

// Package tools makes `go mod tidy` keep h2spec and its dependencies in go.mod and go.sum.
package tools

import _ "github.com/summerwind/h2spec/cmd/h2spec"
