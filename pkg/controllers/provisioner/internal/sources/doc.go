// Package sources looks after the data sources of clones and restores. Protector keeps a source from
// being deleted while the driver reads it, and Limiter limits the concurrent calls for one source.
// Neither affects a claim without a data source.
package sources
