/**
 * The lock on all that a transactional producer has open in a shard: its records and its offsets. Locking partitions and groups
 * instead would make their producers wait for each other.
 */
export const producerLock = (producer: number): string => `\0producer ${producer}`
