"""Starts moto with atomic conditional writes, as S3 has them. Its own let two parallel ones succeed."""

import threading

from moto.s3.responses import S3Response
from moto.server import main

put_object, turn = S3Response.put_object, threading.Lock()


def put_in_turn(self):
    with turn:
        return put_object(self)


S3Response.put_object = put_in_turn
main()
