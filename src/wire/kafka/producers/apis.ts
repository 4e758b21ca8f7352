import type { Api } from '../api.ts'
import { describeProducers, describeTransactions, listTransactions, writeTxnMarkers } from './admin.ts'
import { addOffsetsToTxn, addPartitionsToTxn, endTxn, txnOffsetCommit } from './transaction.ts'

/** The APIs of transactions. */
export const producerApis: readonly Api[] = [
  addPartitionsToTxn,
  addOffsetsToTxn,
  txnOffsetCommit,
  endTxn,
  listTransactions,
  describeTransactions,
  describeProducers,
  writeTxnMarkers,
]
