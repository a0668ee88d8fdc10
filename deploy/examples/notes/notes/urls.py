"""The tutorial's app: POST adds a note, GET lists the notes, and DELETE removes them all."""

# mypy: disable-error-code="import-not-found", allow-subclassing-any, allow-untyped-decorators
from django.http import HttpRequest, HttpResponse
from django.urls import path
from django.views.decorators.csrf import csrf_exempt
from mysite import urls as stock
from notes.models import Note

TITLE = "Notes"
MAX_BYTES = 1000


def text(*lines: str, status: int = 200) -> HttpResponse:
    return HttpResponse("".join(f"{line}\n" for line in lines), "text/plain; charset=utf-8", status)


@csrf_exempt
def notes(request: HttpRequest) -> HttpResponse:
    if request.method == "POST":
        if len(request.body) > MAX_BYTES:
            return text(f"send a note of at most {MAX_BYTES} bytes", status=400)
        Note.objects.create(body=request.body.decode(errors="replace"))
        return text("saved")
    if request.method == "DELETE":
        Note.objects.all().delete()
        return text("deleted")
    return text(TITLE, *Note.objects.order_by("id").values_list("body", flat=True))


urlpatterns = [path("", notes), path("health", lambda _: text("ok")), *stock.urlpatterns]
