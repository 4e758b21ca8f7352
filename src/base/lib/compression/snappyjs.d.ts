/** The package has no types of its own. */
declare module 'snappyjs' {
  const snappy: {
    compress(input: Buffer): Buffer
    uncompress(input: Buffer): Buffer
  }
  export default snappy
}
