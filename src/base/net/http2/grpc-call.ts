/** The request headers and status trailers of a gRPC call, on the client side. */
import { status } from '@grpc/grpc-js'
import { isErrorCode, RemoteError } from '../../errors.ts'
import { decodeErrorInfo, statusDetailsKey } from '../grpc/error-info.ts'
import { encodeHeaders, type HeaderList, headerOf } from './hpack.ts'

/** Encodes the headers of a request to `path` at `address`. `more` holds extra names and values, alternating. */
export function requestBlock(
  path: string,
  address: string,
  isSecure: boolean,
  more: HeaderList = [],
): Buffer {
  return encodeHeaders([...requestFields(path, address, isSecure).flat(), ...more])
}

/** The name and value of each header that every request has. */
export function requestFields(path: string, address: string, isSecure: boolean): string[][] {
  return [
    [':method', 'POST'],
    [':scheme', isSecure ? 'https' : 'http'],
    [':path', path],
    [':authority', address],
    ['content-type', 'application/grpc+proto'],
    ['te', 'trailers'],
  ]
}

/** Returns the name and text of the call's final status, or null if these headers carry no status. */
export function statusIn(list: HeaderList): { readonly name: string; readonly text: string } | null {
  const code = headerOf(list, 'grpc-status')
  if (code === undefined) return null
  return { name: status[Number(code)] ?? code, text: decoded(headerOf(list, 'grpc-message') ?? '') }
}

/**
 * Returns the error that a node has reported in these trailers, or null if the status came from another program or has a code
 * that this release does not know.
 */
export function remoteErrorIn(list: HeaderList): RemoteError | null {
  const info = decodeErrorInfo(Buffer.from(headerOf(list, statusDetailsKey) ?? '', 'base64'))
  if (info === null || !isErrorCode(info.reason)) return null
  return new RemoteError(info.reason, statusIn(list)?.text ?? '', info.leader === '' ? null : info.leader)
}

/** Whether these are the response headers of a gRPC server that has accepted the call. */
export function isGrpcResponse(list: HeaderList): boolean {
  return (
    headerOf(list, ':status') === '200' &&
    headerOf(list, 'content-type')?.startsWith('application/grpc') === true
  )
}

function decoded(text: string): string {
  try {
    return decodeURIComponent(text)
  } catch {
    return text
  }
}
