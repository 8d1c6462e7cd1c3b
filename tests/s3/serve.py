"""Starts moto with atomic conditional writes, as S3 has them. Its own let two parallel ones succeed.

If the variable BYTES_FILE is set, that file gets a line with the direction and the bytes of each transfer.
"""

import os
import threading

from moto.s3.responses import S3Response
from moto.server import main

put_object, key_response, turn = S3Response.put_object, S3Response.key_response, threading.Lock()


def put_in_turn(self):
    with turn:
        return put_object(self)


def count_bytes(self, request, *arguments):
    response = key_response(self, request, *arguments)
    with open(os.environ["BYTES_FILE"], "a") as file:
        if request.method == "PUT":
            print("up", request.headers.get("content-length", 0), file=file)
        elif request.method == "GET":
            print("down", len(response[2]), file=file)
    return response


S3Response.put_object = put_in_turn
if "BYTES_FILE" in os.environ:
    S3Response.key_response = count_bytes
main()
