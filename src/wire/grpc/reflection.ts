/** Server reflection from generated descriptors. No .proto file is read at run time. */
import { createRequire } from 'node:module'
import { BinaryReader } from '@bufbuild/protobuf/wire'
import type { ReflectionService } from '@grpc/reflection'
import { image } from '../../base/gen/image.ts'
import type { GrpcCalls } from './calls.ts'
import { libraryServer } from './library-service.ts'
import { publicServices } from './service-names.ts'

type Library = typeof import('@grpc/reflection')

/** The library and the descriptors are loaded on the first request. */
export function addReflection(calls: GrpcCalls): void {
  const add = () =>
    createReflection().addToServer(libraryServer(calls) as Parameters<ReflectionService['addToServer']>[0])
  for (const version of ['v1', 'v1alpha'])
    calls.addServiceLater(`grpc.reflection.${version}.ServerReflection`, ['ServerReflectionInfo'], add)
}

function createReflection(): ReflectionService {
  const { ReflectionService } = createRequire(import.meta.url)('@grpc/reflection') as Library
  // The library expects a proto-loader package definition but reads only its file descriptors.
  const definition = {
    image: {
      format: 'FileDescriptorSet',
      type: {},
      fileDescriptorProtos: filesOf(image),
    },
  }
  return new ReflectionService(definition as unknown as ConstructorParameters<typeof ReflectionService>[0], {
    services: [...publicServices],
  })
}

/** Splits a FileDescriptorSet into the bytes of its files (field 1). */
function filesOf(base64: string): Buffer[] {
  const reader = new BinaryReader(Buffer.from(base64, 'base64'))
  const files: Buffer[] = []
  while (reader.pos < reader.len) {
    const [field, wireType] = reader.tag()
    if (field === 1) files.push(Buffer.from(reader.bytes()))
    else reader.skip(wireType, field)
  }
  return files
}
