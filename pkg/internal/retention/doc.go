// Package retention answers before a deletion whether data is protected: what deleting a claim would do, and which
// settings of a class or claim do not have the effect that they seem to have. Its results are only shown to people; no
// decision may depend on them.
package retention
