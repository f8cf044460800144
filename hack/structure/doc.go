// Package structure tests the rules for the files of a package that the linter cannot check. It has only tests.
package structure
