/**
 * What clients get as the revision of a call that has used several shards, or none. An absent field would read as 0, which matches a
 * missing key. A shard's history starts at 1, so every write has a higher revision: no comparison accepts this one, and it is too old
 * as a fencing token.
 */
export const noRevision = 1

/** Within a node, such a call has the revision 0. */
export const shownRevision = ({ revision }: { readonly revision: number }): number => revision || noRevision
